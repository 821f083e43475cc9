# nfpm builds the Debian package from this file. release.sh sets the variables.
name: dpt
arch: ${ARCH}
platform: linux
version: ${DEB_VERSION}
section: science
priority: optional
maintainer: The dpt authors
description: |
  Distributed prompt tuning that cannot lose a step.
  Trains soft prompts for a frozen T5 on several machines, and works with them. dpt-coord and
  dpt-worker are dpt under other names.
license: Apache-2.0
depends:
  - libc6 (>= ${GLIBC})
contents:
  - {src: dist/content/dpt, dst: /usr/bin/dpt}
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
