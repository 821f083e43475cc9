version: "2"

linters:
  default: none
  enable: [depguard, govet, ineffassign, lll, staticcheck, unused]
  settings:
    lll:
      line-length: 120
      tab-width: 4
    staticcheck:
      # These are the defaults of the standalone staticcheck.
      checks: [all, -QF*, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -ST1023]
    # These rules enforce the layering in ARCHITECTURE.md. Tests are exempt.
    depguard:
      rules:
        utilities:
          list-mode: lax
          files:
            - "**/internal/{connlimit,dial,download,format,fsutil,gauss,redact,sysmem,testutil}/*.go"
            - "${base-path}/allreduce/**"
            - "!$test"
          allow: [github.com/dptune/dpt/internal]
          deny: &upward
            - pkg: github.com/dptune/dpt
              desc: this import violates the layering in ARCHITECTURE.md
        dataset:
          list-mode: lax
          files: ["${base-path}/dataset/**", "!$test"]
          allow: [github.com/dptune/dpt/dataset, github.com/dptune/dpt/internal]
          deny: *upward
        model:
          list-mode: lax
          files: ["${base-path}/model/**", "!$test"]
          allow: [github.com/dptune/dpt/dataset, github.com/dptune/dpt/internal, github.com/dptune/dpt/model]
          deny: *upward
        engines:
          list-mode: lax
          files: ["${base-path}/model/engine/**", "!$test"]
          deny:
            - pkg: github.com/dptune/dpt/model/t5
              desc: engines must not depend on T5
        t5:
          list-mode: lax
          files: ["${base-path}/model/t5/**", "!$test"]
          deny:
            - pkg: github.com/dptune/dpt/model/engine/
              desc: T5 must not depend on a specific engine
        worker:
          list-mode: lax
          files: ["${base-path}/worker/**", "!$test"]
          allow: [github.com/dptune/dpt/coordinator/coordpb, github.com/dptune/dpt/coordinator/ids]
          deny:
            - pkg: github.com/dptune/dpt/coordinator
              desc: workers depend only on the coordinator's protocol
        coordinator:
          list-mode: lax
          files: ["${base-path}/coordinator/**", "!**/coordinator/local/*.go", "!$test"]
          deny:
            - pkg: github.com/dptune/dpt/worker
              desc: only coordinator/local starts workers
            - pkg: github.com/dptune/dpt/allreduce
              desc: only workers exchange gradients
        raft:
          list-mode: lax
          files: [$all, "!**/coordinator/replica/*.go", "!**/internal/sim/*.go", "!$test"]
          deny:
            - pkg: github.com/hashicorp/raft
              desc: only coordinator/replica uses raft
        flags:
          list-mode: lax
          files: [$all, "!${base-path}/cmd/**", "!$test"]
          deny:
            - pkg: github.com/spf13
              desc: only cmd defines flags

formatters:
  enable: [gofmt]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
