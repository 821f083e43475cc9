apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: dpt
spec:
  groups:
    - name: dpt
      rules:
        - alert: DptNoLeader
          # The metric is absent if all replicas are down.
          expr: max by (namespace) (dpt_replica_leader) == 0 or absent(dpt_replica_leader)
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: No replica of the coordinator leads, so no job goes on.
            description: A majority of the replicas has to run and reach each other. Their logs say whom they miss.
        - alert: DptReplicaNotReady
          expr: dpt_replica_ready == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: Replica {{ $labels.pod }} knows no leader, or is behind.
            description: With one replica less, the next loss may stop the jobs.
        - alert: DptNoWorkers
          expr: >-
            max by (namespace) (dpt_workers_ready) == 0
            and on (namespace) max by (namespace) (dpt_jobs{status=~"running|queued"}) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: A job waits, and no worker is there.
            description: Look at the workers' pods, and at their logs for why they are refused.
        - alert: DptJobStands
          # No steps are committed during evaluation. Increase the duration if yours take longer.
          expr: >-
            max by (namespace) (changes(dpt_job_step[10m])) == 0
            and on (namespace) max by (namespace) (dpt_jobs{status="running"}) > 0
          for: 50m
          labels:
            severity: warning
          annotations:
            summary: A job runs, and has committed no step for an hour.
            description: dpt status and the leader's log say what it waits for.
