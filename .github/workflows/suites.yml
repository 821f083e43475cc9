# Run test suites for the other workflows. Each suite has its own job, so that none waits for the
# compiler of another build configuration.
name: suites

on:
  workflow_call:
    inputs:
      suites:
        description: A JSON list of the Makefile's suites, and "macos". The default is all of them.
        type: string
        default: >-
          ["test demo manifests", "lint", "extended", "race", "sim-test", "gpu-test", "cross-test",
          "darwin-vet", "browser-test", "python-test", "k8s-test", "macos"]

permissions:
  contents: read

jobs:
  suite:
    name: ${{ matrix.suite }}
    runs-on: ${{ matrix.suite == 'macos' && 'macos-latest' || 'ubuntu-latest' }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(inputs.suites) }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod

      - if: runner.os == 'Linux'
        uses: mamba-org/setup-micromamba@v2
      - if: runner.os == 'Linux'
        uses: actions/cache@v4
        with:
          path: bin/test-data
          key: test-data-${{ hashFiles('.ci/data.txt') }}
      - if: runner.os == 'Linux'
        env:
          SUITE: ${{ matrix.suite }}
          # With this variable set, a test fails if its data set is missing.
          DPT_TEST_DATA: ${{ github.workspace }}/bin/test-data
          # With this one, a test fails if it cannot create namespaces.
          DPT_TEST_ROOT: "1"
        run: |
          make test-data
          sudo --preserve-env env PATH="$PATH" .ci/run "$SUITE"

      - if: runner.os == 'macOS'
        run: |
          make demo
          make test
          go test -vet=off -trimpath -gcflags=all=-dwarf=false -timeout 1h ./internal/dev/e2e/process
