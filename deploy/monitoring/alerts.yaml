apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: dpt
spec:
  groups:
    - name: dpt
      rules:
        - alert: DptNoLeader
          # The metric is absent if all replicas are down. A run that was deleted has no targets at all.
          expr: >-
            max by (namespace, run) (up{container="coordinator", run!=""})
            unless on (namespace, run) dpt_replica_leader == 1
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: Run {{ $labels.run }} has no leader, so it is paused.
            description: A majority of the replicas must be connected. Check their logs for unreachable peers.
        - alert: DptReplicaNotReady
          # A dead replica has no metrics. Either its scrape fails, or its pod is gone and only the
          # leader still lists it.
          expr: >-
            max by (namespace, pod) (dpt_replica_ready) == 0
            or max by (namespace, pod) (up{container="coordinator", run!=""}) == 0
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
            max by (namespace, run) (dpt_workers_ready) == 0
            and on (namespace, run) dpt_job_status{status="running"} == 1
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: Run {{ $labels.run }} is waiting, but no workers are connected.
            description: Check the worker pods and their logs.
        - alert: DptJobStalled
          # No steps are committed during evaluation. Increase the duration if yours take longer.
          expr: >-
            max by (namespace, run) (changes(dpt_job_step[10m])) == 0
            and on (namespace, run) dpt_job_status{status="running"} == 1
          for: 50m
          labels:
            severity: warning
          annotations:
            summary: Run {{ $labels.run }} has committed no step for an hour.
            description: Check dpt status and the leader's log for the cause.
        - alert: DptJobFailed
          expr: max by (namespace, run) (dpt_job_status{status="failed"}) == 1
          labels:
            severity: warning
          annotations:
            summary: Run {{ $labels.run }} has failed.
            description: dpt status shows the reason. The alert ends when the run is deleted.
        - alert: DptVolumeFilling
          expr: min by (namespace, pod) (dpt_volume_free_bytes / dpt_volume_size_bytes) < 0.2
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: The volume of {{ $labels.pod }} is more than 80% full.
            description: Enlarge the volume, because a replica stops when it is full.
