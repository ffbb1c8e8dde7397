title: Conclave Decoy Secret Requested
id: 214496a8-8459-41d1-8f8a-9519fd60eba1
status: experimental
description: A request named a decoy secret, which nothing legitimate uses. Denied requests match too.
tags:
  - attack.credential-access
  - attack.t1555
logsource:
  product: conclave
  service: audit
  definition: Audit records in the native format
detection:
  selection:
    kind: request
    verb: read
    # Replace these with your decoys. A KV v2 secret has data/ after its mount.
    path|startswith:
      - secret/data/decoy/
      - secret/data/prod/legacy-admin
  condition: selection
falsepositives:
  - An export of all secrets
level: critical
