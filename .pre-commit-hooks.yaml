- id: conclave-scan
  name: Scan staged changes for secrets
  description: Rejects a commit that adds a plaintext secret. Needs conclave in PATH.
  entry: conclave scan --pre-commit --
  language: system
  require_serial: true
  always_run: true
