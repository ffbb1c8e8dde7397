title: Conclave Root Token Used
id: 221e6ebc-2a52-4c9b-9180-c8cd067da05f
status: experimental
description: A root token made a request. Each node reports a token once an hour.
tags:
  - attack.privilege-escalation
  - attack.t1078
logsource:
  product: conclave
  service: audit
  definition: Audit records in the native format
detection:
  selection:
    kind: event
    path: sys/detections/root_token
  condition: selection
falsepositives:
  - The initial setup, or a planned recovery
level: high
