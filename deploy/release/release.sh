#!/usr/bin/env bash
# Build archives, wheels and Debian packages for amd64 and arm64, an SBOM and checksums in dist/.
# "make release" runs it, sets its variables and provides the compilers. It needs Python with pip. If
# MACOS_PROGRAM names the output of "make release-macos", that gets an archive and a wheel too.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

NFPM=github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.49.1
CYCLONEDX=github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@v1.10.0

cli=github.com/dptune/dpt/cmd/internal/cli
if [ "$VERSION" = Unreleased ]; then
  echo 'release: CHANGELOG.md starts with "Unreleased"; give that section a version, or set VERSION' >&2
  exit 1
fi
# Debian's versions begin with a digit.
DEB_VERSION=${VERSION#v}
[[ $DEB_VERSION == [0-9]*.* ]] || DEB_VERSION=0.0.0~$DEB_VERSION
export VERSION DEB_VERSION

if ! command -v python3 >/dev/null; then
  echo 'release: python3 is not on PATH; install it, or run "make dist" for this machine alone' >&2
  exit 1
fi
declare -A compilers=([amd64]=x86_64-conda-linux-gnu-gcc [arm64]=aarch64-conda-linux-gnu-gcc)
. deploy/release/archive.sh

# Manual pages and completions are architecture-independent, so the host binary generates them.
go build -o dist/dpt ./cmd/dpt
gather_shared dist/dpt
rm dist/dpt

check_links() { go test -vet=off -count=1 ./internal/testutil -run '^TestLinks$' -root "$PWD/dist/$1"; }

if [ -n "$MACOS_PROGRAM" ]; then
  name=dpt_${VERSION}_darwin_arm64
  install -D "$MACOS_PROGRAM" "dist/$name/bin/dpt"
  archive "$name"
  check_links "$name"
  rm -r "dist/$name"
fi

go build -o dist/toolkit ./model/engine/cuda/internal/toolkit
for arch in amd64 arm64; do
  name=dpt_${VERSION}_linux_$arch
  echo "release: $name"
  mkdir -p "dist/$name/bin"
  (
    export PATH=$PWD/bin/gcc/$arch/bin:$PATH CC=${compilers[$arch]}
    dist/toolkit -o "bin/cuda/$arch"
    . "bin/cuda/$arch/env"
    # gorgonia.org/cu adds the amd64 library directory to every link, which the arm64 linker skips.
    CGO_ENABLED=1 GOOS=linux GOARCH=$arch go build -tags gpu -trimpath -buildvcs=false -o "dist/$name/bin/dpt" \
      -ldflags "-s -w -X $cli.version=$VERSION -X $cli.revision=$REVISION -extldflags=-Wl,--no-warn-search-mismatch" \
      ./cmd/dpt
  )
  # The program must start without NVIDIA's libraries, so it may link only to glibc.
  if readelf --dynamic "dist/$name/bin/dpt" | grep NEEDED | grep -vE '\[(lib(c|m|dl|pthread|resolv)\.so|ld-linux)'; then
    echo "release: $name links to the libraries above, want only glibc" >&2
    exit 1
  fi
  if readelf --dynamic "dist/$name/bin/dpt" | grep -E 'R(UN)?PATH'; then
    echo "release: $name would load libraries from the directories above" >&2
    exit 1
  fi
  archive "$name"
  check_links "$name"
  ln -sfn "$name" dist/content
  glibc=$(readelf --version-info "dist/$name/bin/dpt" | grep -oP 'GLIBC_\K[0-9.]+' | sort -V | tail -n 1)
  ARCH=$arch GLIBC=$glibc go run "$NFPM" package --config deploy/release/nfpm.yaml --packager deb --target dist/
  rm -r dist/content "dist/$name"
done
rm -r "$shared" dist/toolkit

# The notes of the release are the changelog's first section.
awk '/^## / { sections++; next } sections == 1' CHANGELOG.md >bin/release-notes.md

# The SBOM tool takes the version from a Git tag, and cannot read a linked worktree.
GOBIN=$PWD/bin/tools go install "$CYCLONEDX"
git -c advice.detachedHead=false clone --quiet --depth 1 --no-tags "file://$PWD" dist/source
git -C dist/source tag "v${VERSION#v}"
GOFLAGS="$(go env GOFLAGS) -tags=gpu" bin/tools/cyclonedx-gomod app -json -licenses -noserial -main cmd/dpt \
  -output "dist/dpt_$VERSION.cdx.json" dist/source
rm -rf dist/source
(cd dist && sha256sum -- *.tar.gz *.whl *.deb *.json >SHA256SUMS)
ls -l dist
