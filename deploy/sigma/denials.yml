title: Conclave Burst of Denied Requests
id: a4ffc610-bd81-423f-9b78-9221cb59c075
status: experimental
description: One caller was denied 20 times within a minute on one node, including failed logins.
tags:
  - attack.credential-access
  - attack.t1110
logsource:
  product: conclave
  service: audit
  definition: Audit records in the native format
detection:
  selection:
    kind: event
    path: sys/detections/denials
  condition: selection
falsepositives:
  - An application whose token has expired, or whose policy was changed
level: medium
