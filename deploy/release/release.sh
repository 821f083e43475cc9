#!/usr/bin/env bash
# Build archives and Debian packages for amd64 and arm64, an SBOM and checksums in dist/. Run it
# with "make release". It needs GCC for both architectures (Debian: crossbuild-essential-arm64).
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

NFPM=github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0
CYCLONEDX=github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@v1.10.0

cli=github.com/dptune/dpt/cmd/internal/cli
# The version defaults to the newest one in the changelog.
VERSION=${VERSION:-$(grep -m 1 -oP '^## \K[0-9]\S+' CHANGELOG.md)}
REVISION=${REVISION:-$(git rev-parse HEAD)}
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
# Debian's versions begin with a digit.
DEB_VERSION=${VERSION#v}
[[ $DEB_VERSION == [0-9]*.* ]] || DEB_VERSION=0.0.0~$DEB_VERSION
export VERSION DEB_VERSION SOURCE_DATE_EPOCH

declare -A compilers=([amd64]=x86_64-linux-gnu-gcc [arm64]=aarch64-linux-gnu-gcc)
for compiler in "${compilers[@]}"; do
  command -v "$compiler" >/dev/null || { echo "release: $compiler is not on PATH; install it" >&2; exit 1; }
done

rm -rf dist
mkdir -p dist

# Manual pages and completions are architecture-independent, so the host binary generates them.
shared=dist/shared
go build -o dist/dpt ./cmd/dpt
dist/dpt man --out "$shared/man1"
mkdir -p "$shared/completions"
for program in dpt dpt-coord dpt-worker; do
  for shell in bash zsh fish; do
    dist/dpt completion "$shell" --program "$program" >"$shared/completions/$program.$shell"
  done
done
rm dist/dpt
git archive HEAD LICENSE ':(glob)*.md' docs deploy ':!deploy/test' ':!deploy/release' | tar -x -C "$shared"

# Include the licenses of all linked modules.
go list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Dir}}{{end}}{{end}}' ./cmd/dpt | sort -u |
  while read -r module dir; do
    found=0
    for file in "$dir"/{LICENSE,LICENCE,License,license,COPYING,NOTICE}*; do
      [ -f "$file" ] || continue
      found=1
      mkdir -p "$shared/licenses/$module"
      cp --no-preserve=mode "$file" "$shared/licenses/$module/"
    done
    ((found)) || { echo "release: found no license of $module in $dir, want one to ship with it" >&2; exit 1; }
  done

for arch in amd64 arm64; do
  name=dpt_${VERSION}_linux_$arch
  echo "release: $name"
  mkdir -p "dist/$name/bin"
  CGO_ENABLED=1 CC=${compilers[$arch]} GOOS=linux GOARCH=$arch go build -trimpath -buildvcs=false \
    -ldflags "-s -w -X $cli.version=$VERSION -X $cli.revision=$REVISION" -o "dist/$name/bin/dpt" ./cmd/dpt
  ln -s dpt "dist/$name/bin/dpt-coord"
  ln -s dpt "dist/$name/bin/dpt-worker"
  cp -r "$shared"/. "dist/$name"
  tar --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" \
    -C dist -c "$name" | gzip -n >"dist/$name.tar.gz"
  ln -sfn "$name" dist/content
  glibc=$(readelf --version-info "dist/$name/bin/dpt" | grep -oP 'GLIBC_\K[0-9.]+' | sort -V | tail -n 1)
  ARCH=$arch GLIBC=$glibc go run "$NFPM" package --config deploy/release/nfpm.yaml --packager deb --target dist/
  rm -r dist/content "dist/$name"
done
rm -r "$shared"
go run "$CYCLONEDX" app -json -licenses -noserial -main cmd/dpt -output "dist/dpt_$VERSION.cdx.json" .
(cd dist && sha256sum -- *.tar.gz *.deb *.json >SHA256SUMS)
ls -l dist
