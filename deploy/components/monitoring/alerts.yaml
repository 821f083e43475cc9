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
            summary: The coordinator has no leader, so all jobs are paused.
            description: A majority of the replicas must be connected. Check their logs for unreachable peers.
        - alert: DptReplicaNotReady
          # A dead replica has no metrics. Either its scrape fails, or its pod is gone and only the
          # leader still lists it.
          expr: >-
            max by (namespace, pod) (dpt_replica_ready) == 0
            or max by (namespace, pod) (up{pod=~"dpt-coord-[0-9]+"}) == 0
            or max by (namespace, pod) (label_replace(dpt_replica_lag_entries, "pod", "$1", "replica", "(.+)"))
            unless on (namespace, pod) dpt_replica_ready
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: Replica {{ $labels.pod }} is down, has no leader or is lagging.
            description: Another replica failure may lose the quorum.
        - alert: DptNoWorkers
          expr: >-
            max by (namespace) (dpt_workers_ready) == 0
            and on (namespace) max by (namespace) (dpt_jobs{status=~"running|queued"}) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: A job is waiting, but no workers are connected.
            description: Check the worker pods and their logs.
        - alert: DptJobStalled
          # No steps are committed during evaluation. Increase the duration if yours take longer.
          expr: >-
            max by (namespace) (changes(dpt_job_step[10m])) == 0
            and on (namespace) max by (namespace) (dpt_jobs{status="running"}) > 0
          for: 50m
          labels:
            severity: warning
          annotations:
            summary: A running job has committed no step for an hour.
            description: Check dpt status and the leader's log for the cause.
