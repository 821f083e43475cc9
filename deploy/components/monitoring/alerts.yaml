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
          # If all jobs are blocked, connected workers have no model to load, so none is ready.
          expr: >-
            max by (namespace) (dpt_workers_ready) == 0
            and on (namespace) max by (namespace) (dpt_jobs{status=~"running|queued"}) > 0
            unless on (namespace) dpt_jobs_blocked
            == on (namespace, pod) sum by (namespace, pod) (dpt_jobs{status=~"running|queued"})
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
            unless on (namespace) dpt_jobs_blocked
            == on (namespace, pod) sum by (namespace, pod) (dpt_jobs{status=~"running|queued"})
          for: 50m
          labels:
            severity: warning
          annotations:
            summary: A running job has committed no step for an hour.
            description: Check dpt status and the leader's log for the cause.
        - alert: DptJobBlocked
          expr: max by (namespace) (dpt_jobs_blocked) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: A job is blocked by its files, the hub, its workers or a full volume.
            description: dpt status shows the reason. The job continues once that is repaired.
        - alert: DptJobFailed
          # A failed job stays listed, so the alert is about an increase, and resolves after an hour.
          expr: >-
            max by (namespace) (dpt_jobs{status="failed"})
            > min_over_time(max by (namespace) (dpt_jobs{status="failed"})[1h:])
          labels:
            severity: warning
          annotations:
            summary: A job has failed within the last hour.
            description: dpt status shows the reason, and dpt resume continues the job.
        - alert: DptVolumeFilling
          expr: min by (namespace, pod) (dpt_volume_free_bytes / dpt_volume_size_bytes) < 0.2
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: The volume of {{ $labels.pod }} is more than 80% full.
            description: Fetch and delete old outputs, or enlarge the volume, before jobs are blocked.
