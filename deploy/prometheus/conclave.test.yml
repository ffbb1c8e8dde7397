# `promtool test rules conclave.test.yml` shows each alert in a cluster of three nodes where it is due, and in a healthy one none.
rule_files: [conclave.rules.yml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster
    interval: 1m
    input_series:
      - {series: 'up{job="conclave",instance="n1"}', values: '1x30'}
      - {series: 'conclave_leader{job="conclave",instance="n1"}', values: '1x30'}
      - {series: 'conclave_leader{job="conclave",instance="n2"}', values: '0x30'}
      - {series: 'conclave_sealed{job="conclave",instance="n1"}', values: '0x30'}
      - {series: 'conclave_ready{job="conclave",instance="n1"}', values: '1x30'}
      - {series: 'conclave_voters{job="conclave",instance="n1"}', values: '3x30'}
      - {series: 'conclave_unsealed_voters{job="conclave",instance="n1"}', values: '3x30'}
      - {series: 'conclave_alarms{job="conclave",instance="n1"}', values: '0x30'}
      - {series: 'conclave_disk_free_bytes{job="conclave",instance="n1"}', values: '50e9x30'}
      - {series: 'conclave_disk_size_bytes{job="conclave",instance="n1"}', values: '100e9x30'}
      - {series: 'conclave_clock_offset_seconds{job="conclave",instance="n1"}', values: '0.01x30'}
      - {series: 'conclave_member_lag_entries{job="conclave",instance="n1",member="n2"}', values: '3x30'}
      - {series: 'conclave_request_duration_seconds_count{instance="n1",outcome="ok"}', values: '0+6000x30'}
      - {series: 'conclave_request_duration_seconds_bucket{instance="n1",le="0.01"}', values: '0+6000x30'}
      - {series: 'conclave_request_duration_seconds_bucket{instance="n1",le="+Inf"}', values: '0+6000x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m, exp_samples: []}
  - name: a node is down
    interval: 1m
    input_series:
      - {series: 'up{job="conclave",instance="n1"}', values: '0x30'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{alertname="ConclaveNodeDown"}', value: 1}]
  - name: nobody leads
    interval: 1m
    input_series:
      - {series: 'conclave_leader{job="conclave",instance="n1"}', values: '0x30'}
      - {series: 'conclave_leader{job="conclave",instance="n2"}', values: '0x30'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{alertname="ConclaveNoLeader"}', value: 1}]
  - name: a node is sealed
    interval: 1m
    input_series:
      - {series: 'conclave_sealed{instance="n1"}', values: '1x30'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{alertname="ConclaveSealed"}', value: 1}]
  - name: a node has no leader
    interval: 1m
    input_series:
      - {series: 'conclave_sealed{instance="n1"}', values: '0x30'}
      - {series: 'conclave_ready{instance="n1"}', values: '0x30'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{alertname="ConclaveNotReady"}', value: 1}]
  - name: two of three voters are left
    interval: 1m
    input_series:
      - {series: 'conclave_voters{instance="n1"}', values: '3x30'}
      - {series: 'conclave_unsealed_voters{instance="n1"}', values: '2x30'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{alertname="ConclaveNoSpareVoter"}', value: 1}]
  - name: each kind of alarm has its own alert
    interval: 1m
    input_series:
      - {series: 'conclave_alarms{instance="n1"}', values: '2x30'}
      - {series: 'conclave_alarms_by_kind{instance="n1",kind="backup"}', values: '1x30'}
      - {series: 'conclave_alarms_by_kind{instance="n1",kind="rekey"}', values: '1x30'}
    promql_expr_test:
      - expr: count by (kind) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{kind="backup"}', value: 1}, {labels: '{kind="rekey"}', value: 1}]
  - name: a disk fills up
    interval: 1m
    input_series:
      - {series: 'conclave_disk_free_bytes{instance="n1"}', values: '50e9-1e9x30'}
      - {series: 'conclave_disk_size_bytes{instance="n1"}', values: '100e9x30'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{alertname="ConclaveDiskFills"}', value: 1}]
  - name: a certificate is not renewed
    interval: 1m
    input_series:
      - {series: 'conclave_certificate_expiry_timestamp_seconds{instance="n1",of="node"}', values: '86400x90'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="ConclaveCertificateExpires"}', value: 1}]
  - name: the authority gets old
    interval: 1m
    input_series:
      - {series: 'conclave_certificate_expiry_timestamp_seconds{instance="n1",of="authority"}', values: '8640000x90'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="ConclaveAuthorityExpires"}', value: 1}]
  - name: a clock is behind
    interval: 1m
    input_series:
      - {series: 'conclave_clock_offset_seconds{instance="n1"}', values: '-5x30'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{alertname="ConclaveClockOff"}', value: 1}]
  - name: a member cannot follow
    interval: 1m
    input_series:
      - {series: 'conclave_member_lag_entries{instance="n1",member="n2"}', values: '50000x30'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{alertname="ConclaveMemberLags"}', value: 1}]
  - name: requests fail
    interval: 1m
    input_series:
      - {series: 'conclave_request_duration_seconds_count{instance="n1",outcome="ok"}', values: '0+90x30'}
      - {series: 'conclave_request_duration_seconds_count{instance="n1",outcome="unavailable"}', values: '0+10x30'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{alertname="ConclaveErrors"}', value: 1}]
  - name: requests are slow
    interval: 1m
    input_series:
      - {series: 'conclave_request_duration_seconds_bucket{instance="n1",le="1"}', values: '0+90x30'}
      - {series: 'conclave_request_duration_seconds_bucket{instance="n1",le="5"}', values: '0+100x30'}
      - {series: 'conclave_request_duration_seconds_bucket{instance="n1",le="+Inf"}', values: '0+100x30'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{alertname="ConclaveSlow"}', value: 1}]
  - name: emergency access alerts immediately, and a drill does not
    interval: 1m
    input_series:
      - {series: 'conclave_breakglass_events_total{job="conclave",instance="n1",event="claimed",drill="false"}', values: '0x9 1x20'}
      - {series: 'conclave_breakglass_events_total{job="conclave",instance="n1",event="activated",drill="true"}', values: '0x9 1x20'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{alertname="ConclaveBreakGlass"}', value: 1}]
