# kubectl debug --custom adds these fields to a temporary container, which gives kubectl cp and rm
# access to the volume of a queue's coordinator. See "Train on your own data" in README.md.
securityContext:
  runAsUser: 65532 # This must be the coordinator's user.
volumeMounts:
  - name: state
    mountPath: /var/lib/dpt
