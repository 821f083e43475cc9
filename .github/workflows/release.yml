# Publish a release for each tag such as v0.3.0. All addresses come from the repository that runs it.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - run: make demo
      - run: make release-macos VERSION="${GITHUB_REF_NAME#v}"
      - uses: actions/upload-artifact@v4
        with:
          name: macos
          path: bin/macos/dpt

  publish:
    needs: macos
    runs-on: ubuntu-latest
    timeout-minutes: 120
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - uses: actions/download-artifact@v4
        with:
          name: macos
          path: bin/macos
      - name: Name the version and the images
        run: |
          echo "VERSION=${GITHUB_REF_NAME#v}" >>"$GITHUB_ENV"
          echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"
      - run: sudo apt-get update && sudo apt-get install --yes crossbuild-essential-arm64
      - run: make test
      - run: make release MACOS_PROGRAM=bin/macos/dpt
      - run: make images
      - run: docker login "${IMAGE%%/*}" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
      - run: make push-images
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file bin/release-notes.md dist/*
