# ./alerts runs these tests. Each lists all alerts that fire at a time.
rule_files: [rules.yaml]
tests:
  - name: a healthy run
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{run="a", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_replica_ready{run="a", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_replica_lag_entries{run="a", pod="dpt-coord-0", replica="dpt-coord-1"}', values: 0x90}
      - {series: 'dpt_replica_leader{run="a", pod="dpt-coord-1"}', values: 0x90}
      - {series: 'dpt_replica_ready{run="a", pod="dpt-coord-1"}', values: 1x90}
      - {series: 'up{run="a", container="coordinator", pod="dpt-coord-1"}', values: 1x90}
      - {series: 'up{run="a", pod="dpt-worker-a"}', values: 0x90}
      - {series: 'dpt_job_status{run="a", pod="dpt-coord-0", status="running"}', values: 1x90}
      - {series: 'dpt_workers_ready{run="a", pod="dpt-coord-0"}', values: 2x90}
      - {series: 'dpt_job_step{run="a", pod="dpt-coord-0"}', values: 0+5x90}
    promql_expr_test:
      - expr: &firing count by (alertname, pod) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: []

  - name: a finished run without workers
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{run="a", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_job_status{run="a", pod="dpt-coord-0", status="running"}', values: 0x90}
      - {series: 'dpt_workers_ready{run="a", pod="dpt-coord-0"}', values: 0x90}
      - {series: 'dpt_job_step{run="a", pod="dpt-coord-0"}', values: 60x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 80m
        exp_samples: []

  - name: no replica leads
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{run="a", pod="dpt-coord-0"}', values: 1x5 0x85}
      - {series: 'up{run="a", container="coordinator", pod="dpt-coord-0"}', values: 1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples: []
      - expr: *firing
        eval_time: 8m
        exp_samples: [{labels: '{alertname="DptNoLeader"}', value: 1}]

  - name: all replicas are down
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{run="a", pod="dpt-coord-0"}', values: 1x5 stale}
      - {series: 'up{run="a", container="coordinator", pod="dpt-coord-0"}', values: 1x5 0x85}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples: [{labels: '{alertname="DptNoLeader"}', value: 1}]

  - name: a run is deleted
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{run="a", pod="dpt-coord-0"}', values: 1x5 stale}
      - {series: 'up{run="a", container="coordinator", pod="dpt-coord-0"}', values: 1x5 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: []

  - name: a replica is not ready
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{run="a", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_replica_ready{run="a", pod="dpt-coord-1"}', values: 1x5 0x85}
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
      - {series: 'dpt_replica_leader{run="a", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_replica_ready{run="a", pod="dpt-coord-1"}', values: 1x5 stale}
      - {series: 'up{run="a", container="coordinator", pod="dpt-coord-1"}', values: 1x5 0x85}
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
      - {series: 'dpt_replica_leader{run="a", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_replica_ready{run="a", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_replica_lag_entries{run="a", pod="dpt-coord-0", replica="dpt-coord-1"}', values: 0x90}
      - {series: 'dpt_replica_ready{run="a", pod="dpt-coord-1"}', values: 1x5 stale}
      - {series: 'up{run="a", container="coordinator", pod="dpt-coord-1"}', values: 1x5 stale}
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
      - {series: 'dpt_replica_leader{run="a", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_job_status{run="a", pod="dpt-coord-0", status="running"}', values: 1x90}
      - {series: 'dpt_workers_ready{run="a", pod="dpt-coord-0"}', values: 1x5 0x85}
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
      - {series: 'dpt_replica_leader{run="a", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_job_status{run="a", pod="dpt-coord-0", status="running"}', values: 1x90}
      - {series: 'dpt_job_step{run="a", pod="dpt-coord-0"}', values: 0+1x10 10x80}
    promql_expr_test:
      - expr: *firing
        eval_time: 60m
        exp_samples: []
      - expr: *firing
        eval_time: 75m
        exp_samples: [{labels: '{alertname="DptJobStalled"}', value: 1}]

  - name: one of two runs fails
    interval: 1m
    input_series:
      - {series: 'dpt_job_status{run="a", pod="dpt-coord-0", status="failed"}', values: 0x5 1x85}
      - {series: 'dpt_job_status{run="b", pod="dpt-coord-b-0", status="failed"}', values: 0x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: count by (alertname, run) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DptJobFailed", run="a"}', value: 1}]

  - name: a volume fills
    interval: 1m
    input_series:
      - {series: 'dpt_replica_leader{run="a", pod="dpt-coord-0"}', values: 1x90}
      - {series: 'dpt_volume_size_bytes{run="a", pod="dpt-coord-0"}', values: 100x90}
      - {series: 'dpt_volume_free_bytes{run="a", pod="dpt-coord-0"}', values: 90-1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 70m
        exp_samples: []
      - expr: *firing
        eval_time: 80m
        exp_samples: [{labels: '{alertname="DptVolumeFilling", pod="dpt-coord-0"}', value: 1}]
