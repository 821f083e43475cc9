# Run all suites, and the checks whose results change without a commit: a new release of Go, a new
# input from the fuzzer, a new interleaving of the real programs, or a new vulnerability.
name: nightly

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  all:
    uses: ./.github/workflows/suites.yml

  newest-go:
    name: ${{ matrix.targets }} with the newest Go
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        # The simulation patches the runtime, so it is the most likely to notice a new release.
        targets: [demo test, sim-test, fuzz FUZZTIME=30s, vulncheck]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          check-latest: true
      - run: make ${{ matrix.targets }}
      - name: Keep the inputs that the fuzzer found
        if: failure() && startsWith(matrix.targets, 'fuzz')
        uses: actions/upload-artifact@v4
        with:
          name: fuzz
          path: "**/testdata/fuzz"

  chaos:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - run: make chaos
