# Run all test suites.
name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # Each job has one build configuration, so that no job waits for another's compiler.
  test:
    name: ${{ matrix.name }}
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: native, suites: test demo extended manifests browser-test python-test }
          - { name: race, suites: race }
          - { name: simulation, suites: sim-test }
          - { name: gpu, suites: lint gpu-test }
          - { name: cross, suites: cross-test }
          - { name: darwin, suites: darwin-vet }
          - { name: kubernetes, suites: k8s-test }
    env:
      # With this variable set, a test fails if its data set is missing.
      DPT_TEST_DATA: ${{ github.workspace }}/bin/test-data
      # With this one, a test fails if it cannot create namespaces.
      DPT_TEST_ROOT: "1"
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/cache@v4
        with:
          path: bin/test-data
          key: test-data-${{ hashFiles('.ci/data.txt') }}
      - run: make test-data
      - run: sudo --preserve-env env PATH="$PATH" .ci/run ${{ matrix.suites }}

  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - run: make demo
      - run: make test
      - run: go test -vet=off -trimpath ./internal/e2e/process
