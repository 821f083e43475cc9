# nfpm builds the Debian package from this file. release.sh sets the variables.
name: dpt
arch: ${ARCH}
platform: linux
version: ${DEB_VERSION}
section: science
priority: optional
maintainer: The dpt authors
description: |
  Fault-tolerant distributed prompt tuning for T5.
  Trains, evaluates and serves soft prompts, LoRA adapters and classification heads.
license: Apache-2.0
depends:
  - libc6 (>= ${GLIBC})
contents:
  - {src: dist/content/bin/dpt, dst: /usr/bin/dpt}
  - {src: dpt, dst: /usr/bin/dpt-coord, type: symlink}
  - {src: dpt, dst: /usr/bin/dpt-worker, type: symlink}
  - {src: dist/content/man1/, dst: /usr/share/man/man1, type: tree}
  - {src: dist/content/licenses/, dst: /usr/share/doc/dpt/licenses, type: tree}
  - {src: dist/content/LICENSE, dst: /usr/share/doc/dpt/copyright}
  - {src: dist/content/completions/dpt.bash, dst: /usr/share/bash-completion/completions/dpt}
  - {src: dist/content/completions/dpt-coord.bash, dst: /usr/share/bash-completion/completions/dpt-coord}
  - {src: dist/content/completions/dpt-worker.bash, dst: /usr/share/bash-completion/completions/dpt-worker}
  - {src: dist/content/completions/dpt.zsh, dst: /usr/share/zsh/vendor-completions/_dpt}
  - {src: dist/content/completions/dpt-coord.zsh, dst: /usr/share/zsh/vendor-completions/_dpt-coord}
  - {src: dist/content/completions/dpt-worker.zsh, dst: /usr/share/zsh/vendor-completions/_dpt-worker}
  - {src: dist/content/completions/dpt.fish, dst: /usr/share/fish/vendor_completions.d/dpt.fish}
  - {src: dist/content/completions/dpt-coord.fish, dst: /usr/share/fish/vendor_completions.d/dpt-coord.fish}
  - {src: dist/content/completions/dpt-worker.fish, dst: /usr/share/fish/vendor_completions.d/dpt-worker.fish}
