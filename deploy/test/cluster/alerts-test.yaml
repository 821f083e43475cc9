# ./alerts runs these tests. Each lists all alerts that fire at a time.
rule_files: [rules.yaml]
tests:
  - name: a healthy queue
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{namespace="dpt", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_replica_ready{namespace="dpt", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_replica_lag_entries{namespace="dpt", pod="dpt-coord-0", replica="dpt-coord-1"}', values: 0x90}
      - {series: 'dpt_replica_leader{namespace="dpt", pod="dpt-coord-1"}', values: 0x90}
      - {series: 'dpt_replica_ready{namespace="dpt", pod="dpt-coord-1"}', values: 1x90}
      - {series: 'up{namespace="dpt", pod="dpt-coord-1"}', values: 1x90}
      - {series: 'up{namespace="dpt", pod="dpt-worker-a"}', values: 0x90}
      - {series: 'dpt_jobs{namespace="dpt", pod="dpt-coord-0", status="running"}', values: 1x90}
      - {series: 'dpt_workers_ready{namespace="dpt", pod="dpt-coord-0"}', values: 2x90}
      - {series: 'dpt_job_step{namespace="dpt", pod="dpt-coord-0"}', values: 0+5x90}
    promql_expr_test:
      - expr: &firing count by (alertname, pod) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: []

  - name: an idle queue without workers
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{namespace="dpt", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_jobs{namespace="dpt", pod="dpt-coord-0", status="running"}', values: 0x90}
      - {series: 'dpt_workers_ready{namespace="dpt", pod="dpt-coord-0"}', values: 0x90}
      - {series: 'dpt_job_step{namespace="dpt", pod="dpt-coord-0"}', values: 60x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 80m
        exp_samples: []

  - name: no replica leads
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{namespace="dpt", pod="dpt-coord-0"}', values: 1x5 0x85}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples: []
      - expr: *firing
        eval_time: 8m
        exp_samples: [{labels: '{alertname="DptNoLeader"}', value: 1}]

  - name: all replicas are gone
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{namespace="dpt", pod="dpt-coord-0"}', values: 1x5 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples: [{labels: '{alertname="DptNoLeader"}', value: 1}]

  - name: a replica is not ready
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{namespace="dpt", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_replica_ready{namespace="dpt", pod="dpt-coord-1"}', values: 1x5 0x85}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 12m
        exp_samples: [{labels: '{alertname="DptReplicaNotReady", pod="dpt-coord-1"}', value: 1}]

  - name: a replica cannot be scraped
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{namespace="dpt", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_replica_ready{namespace="dpt", pod="dpt-coord-1"}', values: 1x5 stale}
      - {series: 'up{namespace="dpt", pod="dpt-coord-1"}', values: 1x5 0x85}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 12m
        exp_samples: [{labels: '{alertname="DptReplicaNotReady", pod="dpt-coord-1"}', value: 1}]

  - name: a replica's pod is gone
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{namespace="dpt", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_replica_ready{namespace="dpt", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_replica_lag_entries{namespace="dpt", pod="dpt-coord-0", replica="dpt-coord-1"}', values: 0x90}
      - {series: 'dpt_replica_ready{namespace="dpt", pod="dpt-coord-1"}', values: 1x5 stale}
      - {series: 'up{namespace="dpt", pod="dpt-coord-1"}', values: 1x5 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 12m
        exp_samples: [{labels: '{alertname="DptReplicaNotReady", pod="dpt-coord-1"}', value: 1}]

  - name: a job has no workers
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{namespace="dpt", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_jobs{namespace="dpt", pod="dpt-coord-0", status="queued"}', values: 1x90}
      - {series: 'dpt_workers_ready{namespace="dpt", pod="dpt-coord-0"}', values: 1x5 0x85}
      - {series: 'dpt_jobs_blocked{namespace="dpt", pod="dpt-coord-0"}', values: 0x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 12m
        exp_samples: [{labels: '{alertname="DptNoWorkers"}', value: 1}]

  - name: a job stalls
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{namespace="dpt", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_jobs{namespace="dpt", pod="dpt-coord-0", status="running"}', values: 1x90}
      - {series: 'dpt_job_step{namespace="dpt", pod="dpt-coord-0"}', values: 0+1x10 10x80}
    promql_expr_test:
      - expr: *firing
        eval_time: 60m
        exp_samples: []
      - expr: *firing
        eval_time: 75m
        exp_samples: [{labels: '{alertname="DptJobStalled"}', value: 1}]

  - name: a job is blocked
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{namespace="dpt", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_jobs{namespace="dpt", pod="dpt-coord-0", status="running"}', values: 1x90}
      - {series: 'dpt_jobs_blocked{namespace="dpt", pod="dpt-coord-0"}', values: 0x5 1x85}
      - {series: 'dpt_workers_ready{namespace="dpt", pod="dpt-coord-0"}', values: 1x5 0x85}
      - {series: 'dpt_job_step{namespace="dpt", pod="dpt-coord-0"}', values: 7x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DptJobBlocked"}', value: 1}]

  - name: a job fails long after another
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{namespace="dpt", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_jobs{namespace="dpt", pod="dpt-coord-0", status="failed"}', values: 1x5 2x85}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 8m
        exp_samples: [{labels: '{alertname="DptJobFailed"}', value: 1}]
      - expr: *firing
        eval_time: 80m
        exp_samples: []

  - name: a volume fills
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{namespace="dpt", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_volume_size_bytes{namespace="dpt", pod="dpt-coord-0"}', values: 100x90}
      - {series: 'dpt_volume_free_bytes{namespace="dpt", pod="dpt-coord-0"}', values: 90-1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 70m
        exp_samples: []
      - expr: *firing
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DptVolumeFilling", pod="dpt-coord-0"}', value: 1}]
