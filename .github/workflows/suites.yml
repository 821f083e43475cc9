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
          ["readme-test manifests", "lint", "extended", "race", "sim-test", "gpu-test", "cross-test",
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
    env:
      READS_DATA: ${{ contains(fromJSON('["readme-test manifests", "extended", "python-test"]'), matrix.suite) }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The history shows whether .ci/unchecked.txt has grown.
          fetch-depth: ${{ matrix.suite == 'lint' && '0' || '1' }}
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
          cache: false
      # Each suite compiles with its own flags, so one shared cache would serve only the first to finish.
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/go-build
            ~/Library/Caches/go-build
            ~/go/pkg/mod
          key: go-${{ matrix.suite }}-${{ hashFiles('go.mod', 'go.sum') }}

      # The data comes from third parties, whose outage should not fail the suites that do not read it.
      - if: env.READS_DATA == 'true'
        id: data
        uses: actions/cache@v4
        with:
          path: bin/test-data
          key: test-data-${{ hashFiles('.ci/data.txt', 'docs/examples/trec.sh') }}
      - if: env.READS_DATA == 'true' && steps.data.outputs.cache-hit != 'true'
        run: make test-data
      - if: env.READS_DATA == 'true'
        name: Make a test fail if its data set is missing
        run: echo "DPT_TEST_DATA=$PWD/bin/test-data" >>"$GITHUB_ENV"

      - if: matrix.suite == 'k8s-test'
        name: Remove Docker's containerd, which conflicts with the test's
        run: sudo apt-get remove --yes containerd.io
      - if: matrix.suite == 'python-test'
        name: Omit PyTorch's GPU libraries, which would take a third of the disk
        run: echo UV_TORCH_BACKEND=cpu >>"$GITHUB_ENV"

      - if: runner.os == 'Linux'
        uses: mamba-org/setup-micromamba@v2
      - if: runner.os == 'Linux'
        name: Install GCC 16
        run: |
          micromamba create --yes --prefix "$RUNNER_TEMP/gcc" --channel conda-forge gcc=16 gxx=16
          echo "$RUNNER_TEMP/gcc/bin" >>"$GITHUB_PATH"
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      # In a user namespace, root could not read the runner's files, so this suite runs without sudo.
      - if: matrix.suite == 'readme-test manifests'
        run: |
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
          .ci/run --keep-going readme-test manifests
      - if: runner.os == 'Linux' && matrix.suite != 'readme-test manifests'
        env:
          SUITE: ${{ matrix.suite }}
          # With this variable set, a test fails if it cannot create namespaces.
          DPT_TEST_ROOT: "1"
        run: sudo --preserve-env env PATH="$PATH" HOME="$HOME" .ci/run "$SUITE"

      - if: runner.os == 'macOS'
        run: |
          make demo
          make test
          go test -vet=off -trimpath -gcflags=all=-dwarf=false -timeout 1h ./internal/dev/e2e/process
