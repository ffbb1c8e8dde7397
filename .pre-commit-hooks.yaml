- id: conclave-scan
  name: Scan staged changes for secrets
  description: Rejects a commit that adds a plaintext secret. Needs conclave in PATH.
  entry: conclave scan --staged
  language: system
  pass_filenames: false
  always_run: true
