# The Debian package, made by `make package`. Variables come from the script `build`.
name: conclave
arch: ${ARCH}
version: ${VERSION}
section: admin
maintainer: Conclave maintainers <maintainers@conclave-secrets.example>
homepage: https://github.com/conclave-secrets/conclave
license: Apache-2.0
description: |
  Secrets manager whose nodes open only to a quorum
  Conclave replicates an encrypted state between several nodes, is unsealed by
  a threshold of key shares, and serves secrets over mutually authenticated TLS.
depends: [passwd]
recommends: [ca-certificates]
contents:
  - {src: bin/package/conclave, dst: /usr/bin/conclave, file_info: {mode: 0755}}
  - {src: deploy/systemd/conclave.service, dst: /lib/systemd/system/conclave.service, file_info: {mode: 0644}}
  - {src: deploy/systemd/conclave-drill.service, dst: /lib/systemd/system/conclave-drill.service, file_info: {mode: 0644}}
  - {src: deploy/systemd/conclave-drill.timer, dst: /lib/systemd/system/conclave-drill.timer, file_info: {mode: 0644}}
  - {src: deploy/package/conclave.hcl, dst: /etc/conclave/conclave.hcl, type: config|noreplace, file_info: {mode: 0644}}
  - {src: bin/package/completion.bash, dst: /usr/share/bash-completion/completions/conclave, file_info: {mode: 0644}}
  - {src: docs/operate.md, dst: /usr/share/doc/conclave/operate.md, file_info: {mode: 0644}}
  - {src: docs/upgrade.md, dst: /usr/share/doc/conclave/upgrade.md, file_info: {mode: 0644}}
  - {src: LICENSE, dst: /usr/share/doc/conclave/copyright, file_info: {mode: 0644}}
scripts:
  postinstall: deploy/package/postinst
  preremove: deploy/package/prerm
  postremove: deploy/package/postrm
