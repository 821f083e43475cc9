# Run a sweep as an Indexed Job. Each pod trains one shard with its own coordinator and worker, and
# writes to the volume of ../data.yaml. A restarted pod resumes its shard.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - job.yaml
