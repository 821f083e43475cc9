#!/usr/bin/env bash
# Check the known answers and the training digest with GCC and Clang: natively on every instruction
# set of this x86-64 CPU, as generic 16-lane vectors, and on NEON under qemu-user. Also run the tests
# of bfloat16 on each set of kernels.
# "make cross-test" runs it, and provides GCC for arm64. Debian packages: clang-22 and qemu-user.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
arm64=aarch64-conda-linux-gnu
toolchain=$(realpath ../../../bin/gcc/arm64)
PATH+=:$toolchain/bin
export CGO_ENABLED=1 QEMU_LD_PREFIX=$toolchain/$arm64/sysroot
go=${GO:-go}

check() {
  echo "cross-test: $CC"
  "$go" test -vet=off -count=1 -v -run '^Test(SelfTest|TrainingDigest.*)$/./f32' "$@" . | grep -v '^=== '
  "$go" test -vet=off -count=1 "$@" ../../../internal/kernels
}

# The worker's digests add Muon, whitening and rounding. Their kernels are tested above, so one C
# compiler for each architecture suffices.
check_worker() {
  "$go" test -vet=off -count=1 -v -run '^TestTrainingDigest' "$@" ../../../worker | grep -v '^=== '
}

CC=gcc check -exec 'env GODEBUG=cpu.avx512f=off' # The prompt graphs use only the widest vectors.
CC=gcc check_worker -exec 'env GODEBUG=cpu.avx512f=off'
CC=gcc check -tags generic16
CC=clang-22 check -tags generic16
CC=gcc ./bf16-test.sh
export GOARCH=arm64
CC="clang-22 --target=$arm64 '--gcc-toolchain=$toolchain' '--sysroot=$QEMU_LD_PREFIX'" check -exec qemu-aarch64
export CC=$arm64-gcc
check -exec qemu-aarch64
check_worker -exec qemu-aarch64

# On arm64, Go fuses x*y+z unless the product is converted explicitly. One digest could miss that.
cd ../../..
assembly=$("$go" build -gcflags=-S ./internal/{gauss,kernels} ./model/{adapter,internal/linalg,llama,nn,optim,prompt} 2>&1)
if grep -E '\sFN?M(ADD|SUB)[SD]\s' <<<"$assembly"; then
  echo 'cross-test: wrap the products above in float32() or float64()' >&2
  exit 1
fi
