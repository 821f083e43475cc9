# Publish a release for each tag such as v0.3.0. All addresses come from the repository that runs it.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

# go.mod names the oldest supported Go, which lacks security fixes, so releases take the newest patch.
# They use no cache, because a less trusted workflow could have written it.
env:
  GO_VERSION: 1.27.x

jobs:
  suites:
    uses: ./.github/workflows/suites.yml

  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: ${{ env.GO_VERSION }}
          check-latest: true
          cache: false
      - run: make demo
      - run: make release-macos VERSION="${GITHUB_REF_NAME#v}"
      - uses: actions/upload-artifact@v4
        with:
          name: macos
          path: bin/macos/dpt

  build:
    needs: macos
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: ${{ env.GO_VERSION }}
          check-latest: true
          cache: false
      - uses: actions/download-artifact@v4
        with:
          name: macos
          path: bin/macos
      - name: Name the version and the images
        run: |
          echo "VERSION=${GITHUB_REF_NAME#v}" >>"$GITHUB_ENV"
          echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"
      - uses: mamba-org/setup-micromamba@v2
      - run: make release MACOS_PROGRAM=bin/macos/dpt
      - run: make images
      - name: Scan the programs of the archives and the images
        run: |
          mkdir bin/scan
          for archive in dist/*.tar.gz; do
            tar -xzOf "$archive" --wildcards '*/bin/dpt' >"bin/scan/$(basename "$archive" .tar.gz)"
          done
          for image in "$IMAGE"{,-gpu}; do
            docker cp "$(docker create "$image:$VERSION"):/usr/local/bin/dpt" "bin/scan/${image##*/}"
          done
          for program in bin/scan/*; do
            make vulncheck PROGRAM="$program"
          done
      - run: docker save --output bin/images.tar "$IMAGE:$VERSION" "$IMAGE-gpu:$VERSION"
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: |
            dist/*
            bin/images.tar
            bin/release-notes.md

  # Only this job can write, and it runs no code of the repository or its dependencies.
  publish:
    needs: [build, suites]
    runs-on: ubuntu-latest
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - uses: actions/attest-build-provenance@v3
        with:
          subject-path: dist/*
      - name: Publish the images and the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          docker load --input bin/images.tar
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for image in "ghcr.io/${GH_REPO,,}"{,-gpu}; do
            docker push "$image:${GITHUB_REF_NAME#v}"
            digest=$(docker inspect --format '{{index .RepoDigests 0}}' "$image:${GITHUB_REF_NAME#v}")
            echo "${digest##*:}  $image" >>images.sha256
          done
          docker logout ghcr.io
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file bin/release-notes.md dist/*
      - uses: actions/attest-build-provenance@v3
        with:
          subject-checksums: images.sha256
