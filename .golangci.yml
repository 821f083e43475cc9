version: "2"

linters:
  default: none
  enable: [depguard, errcheck, govet, ineffassign, lll, staticcheck, unused]
  settings:
    errcheck:
      exclude-functions:
        # A message for a terminal that is gone has nowhere else to go.
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        # These fail only for a malformed name.
        - os.Setenv
        - os.Unsetenv
    lll:
      line-length: 120
      tab-width: 4
    staticcheck:
      # These are the defaults of the standalone staticcheck.
      checks: [all, -QF*, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -ST1023]
    # These rules enforce the layering in ARCHITECTURE.md. Tests are exempt.
    depguard:
      rules:
        internal:
          list-mode: lax
          files: ["${base-path}/internal/**", "!$test"]
          allow:
            - github.com/dptune/dpt/internal/
          deny: &upward
            - pkg: github.com/dptune/dpt
              desc: a top-level directory imports only those below it; see ARCHITECTURE.md
        dataset:
          list-mode: lax
          files: ["${base-path}/dataset/**", "!$test"]
          allow:
            - github.com/dptune/dpt/dataset
            - github.com/dptune/dpt/internal/
          deny: *upward
        model:
          list-mode: lax
          files: ["${base-path}/model/**", "!$test"]
          allow:
            - github.com/dptune/dpt/model
            - github.com/dptune/dpt/dataset
            - github.com/dptune/dpt/internal/
          deny: *upward
        allreduce:
          list-mode: lax
          files: ["${base-path}/allreduce/**", "!$test"]
          allow:
            - github.com/dptune/dpt/allreduce
            - github.com/dptune/dpt/internal/
          deny: *upward
        coordinator:
          list-mode: lax
          files: ["${base-path}/coordinator/**", "!$test"]
          allow:
            - github.com/dptune/dpt/coordinator
            - github.com/dptune/dpt/model
            - github.com/dptune/dpt/dataset
            - github.com/dptune/dpt/internal/
          deny: *upward
        worker:
          list-mode: lax
          files: ["${base-path}/worker/**", "!$test"]
          allow:
            - github.com/dptune/dpt/worker
            - github.com/dptune/dpt/coordinator
            - github.com/dptune/dpt/allreduce
            - github.com/dptune/dpt/model
            - github.com/dptune/dpt/dataset
            - github.com/dptune/dpt/internal/
          deny: *upward
        registry:
          list-mode: lax
          files: [$all, "!${base-path}/model/registry.go", "!${base-path}/model/modeltest/**", "!$test"]
          deny:
            - pkg: github.com/dptune/dpt/model/t5
              desc: only the registry in package model imports an architecture
            - pkg: github.com/dptune/dpt/model/bert
              desc: only the registry in package model imports an architecture
            - pkg: github.com/dptune/dpt/model/llama
              desc: only the registry in package model imports an architecture
        architectures:
          list-mode: lax
          files: ["${base-path}/model/{nn,t5,bert,llama}/**", "!$test"]
          deny:
            - pkg: github.com/dptune/dpt/model/engine/
              desc: an architecture must not depend on a specific engine
        protocol:
          list-mode: lax
          files: ["${base-path}/worker/*.go", "!$test"]
          allow:
            - github.com/dptune/dpt/coordinator/coordpb
            - github.com/dptune/dpt/coordinator/endpoints
            - github.com/dptune/dpt/coordinator/ids
          deny:
            - pkg: github.com/dptune/dpt/coordinator
              desc: a worker depends only on the coordinator's protocol
        raft:
          list-mode: lax
          files: [$all, "!**/coordinator/internal/replica/*.go", "!$test"]
          deny:
            - pkg: github.com/hashicorp/raft
              desc: only coordinator/internal/replica uses raft
        flags:
          list-mode: lax
          files: [$all, "!${base-path}/cmd/**", "!$test"]
          deny:
            - pkg: github.com/spf13
              desc: only cmd defines flags
  exclusions:
    rules:
      # Close releases a connection, a lock, an engine or a file that was read. Data that must be
      # stored is written through fsutil or followed by Sync, which report their errors.
      - linters: [errcheck]
        text: '[.][Cc]lose` is not checked'
      # A failure of deferred cleanup leaves a temporary file, and must not hide the result.
      - linters: [errcheck]
        source: '^\s*defer '
        text: '(os[.]Remove|os[.]RemoveAll|[.]Cleanup)` is not checked'
      - linters: [errcheck]
        path: _test[.]go
        text: '(os[.]RemoveAll|[.]Stop)` is not checked'

formatters:
  enable: [gofmt]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
