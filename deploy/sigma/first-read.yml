title: Conclave First Read of a High-Sensitivity Secret
id: e273761a-14e2-44e4-8166-06c68ffd8925
status: experimental
description: An identity read a secret with the sensitivity high or critical for the first time.
tags:
  - attack.credential-access
  - attack.t1555
logsource:
  product: conclave
  service: audit
  definition: Audit records in the native format
detection:
  selection:
    kind: event
    path: sys/detections/first_read
  condition: selection
falsepositives:
  - A new application or team member
level: medium
