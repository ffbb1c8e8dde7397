title: Conclave Audit Log or Cluster Rolled Back
id: 52422869-9bdd-4860-a825-cb46813af903
status: experimental
description: The audit log of a node no longer matches a signed checkpoint, or all disks were rolled back.
tags:
  - attack.defense-evasion
  - attack.t1070
logsource:
  product: conclave
  service: audit
  definition: Audit records in the native format
detection:
  selection:
    kind: event
    path:
      - sys/audit/mismatch
      - sys/audit/rollback
  condition: selection
falsepositives:
  - A planned restore of disks or virtual machines
level: high
