# These functions deploy and observe a queue from inside the cluster. The script sets work to the
# cluster's directory.

deploy=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")
tmp=$(mktemp -d -p "$work/run")
export HOME=$tmp # Commands cache the replicas' addresses below it.
nodes=(node1 node2 node3)
replicas=(dpt-coord-0 dpt-coord-1 dpt-coord-2)
coord=(--coord dpt-coord:7070 --secret-file "$tmp/secret")

k() { kubectl --namespace dpt "$@"; }
say() { printf '%4d s  %s\n' "$SECONDS" "$*"; }
fail() {
  say "FAILED: $*"
  k get pods -o wide || true
  for pod in $(k get pods -o name); do
    echo "--- $pod"
    k logs --request-timeout=5s --tail=15 "$pod" | cut -c1-300 || true
  done
  exit 1
}

# await WHAT COMMAND... retries a command until it succeeds, for up to patience seconds.
patience=600
await() {
  local end=$((SECONDS + patience))
  until "${@:2}"; do
    ((SECONDS < end)) || fail "$1"
    sleep 0.5
  done
}
ready() { k rollout status "$1" --timeout=600s >/dev/null || fail "$1 is not ready"; }

# guide TEXT runs the README's block of commands that contains TEXT, so that it is tested as written.
guide() {
  local commands
  commands=$(awk -v RS= -v text="$1" '/^    / && index($0, text) { print; exit }' "$deploy/README.md")
  [ -n "$commands" ] || fail "the README has no command with '$1'"
  pushd "$tmp" >/dev/null
  eval "$commands"
  popd >/dev/null
}
ln -s "$deploy" "$work/images/bin" "$tmp"

# volume NAME MODE creates a persistent volume in volumes/NAME. Like network storage, it is
# accessible from every node.
volumes=$work/run/volumes
volume() {
  install -d -m 777 "$volumes/$1"
  kubectl apply -f - >/dev/null <<END
{apiVersion: v1, kind: PersistentVolume, metadata: {name: volume-$1},
 spec: {capacity: {storage: 20Gi}, accessModes: [$2], hostPath: {path: "$volumes/$1"}}}
END
}

# prepare creates the namespace, the Secret and the replicas' volumes.
prepare() {
  guide 'create secret' >/dev/null
  echo "$DPT_SECRET" >"$tmp/secret"
  unset DPT_SECRET
  for i in 0 1 2; do volume "$i" ReadWriteOnce; done
}

# field NAME JOB prints a field of a job, or nothing if there is no leader.
field() {
  { dpt status "${coord[@]}" --json "$2" 2>/dev/null || true; } |
    { grep -oE "\"$1\":(\"[^\"]*\"|[^,}]*)" || true; } | head -1 | cut -d: -f2- | tr -d '"'
}
has_status() { [ "$(field status "$1")" = "$2" ]; }
# read_step JOB sets step, or fails if there is no leader.
read_step() {
  step=$(field step "$1")
  [ -n "$step" ]
}
has_reached() { read_step "$1" && ((step >= $2)); }
# progress JOB waits until a job has committed two more steps.
progress() {
  await "there is no status of $1" read_step "$1"
  await "no progress since step $step" has_reached "$1" $((step + 2))
}

# has_metric HOST REGEXP reports whether a pod has a metric.
has_metric() { [[ $(curl --silent --noproxy '*' --max-time 2 "$1:9090/metrics") =~ $'\n'$2 ]]; }
# find_leader sets leader.
find_leader() {
  for leader in "${replicas[@]}"; do
    if has_metric "$leader.dpt-coord" 'dpt_replica_leader 1'; then return; fi
  done
  return 1
}
node_of() { k get pod "$1" -o 'jsonpath={.spec.nodeName}'; }

# workers prints the name, node and address of each ready worker of the queue.
workers() {
  local format='{range .items[*]}{.metadata.name} {.spec.nodeName} {.status.podIP} '
  format+='{.status.conditions[?(@.type=="Ready")].status}{.metadata.deletionTimestamp}{"\n"}{end}'
  k get pods -l app.kubernetes.io/instance=queue,app.kubernetes.io/component=worker -o "jsonpath=$format" |
    sed -n 's/ True$//p'
}
# has_workers N [NODE] reports whether exactly N workers are ready, apart from those on a node.
has_workers() { [ "$(workers | grep -cv " ${2:-none} ")" = "$1" ]; }
scale() {
  k scale deploy/dpt-worker --replicas "$1" >/dev/null
  await "there are not $1 workers" has_workers "$1"
}
worker_count() { k get deploy/dpt-worker -o 'jsonpath={.spec.replicas}'; }

# lose_leader_node cuts the link and then the power of the leader's node, after giving it a worker
# if it has none. It sets leader, lost to the node, and lost_at to the time.
lose_leader_node() {
  local placement
  placement=$(for pod in "${replicas[@]}"; do node_of "$pod"; echo; done | sort | xargs)
  [ "$placement" = "${nodes[*]}" ] || fail "the replicas run on $placement, want one on each node"

  while :; do
    await 'there is no leader' find_leader
    lost=$(node_of "$leader")
    if [[ $(workers) == *" $lost "* ]]; then break; fi
    kubectl cordon -l "kubernetes.io/hostname!=$lost" >/dev/null
    scale $(($(worker_count) + 1))
    kubectl uncordon "${nodes[@]}" >/dev/null
  done

  ip link set "$lost" down
  kill -KILL "$(cat "$work/run/$lost.pid")"
  lost_at=$SECONDS
}

# await_replacement waits until the other nodes have all workers, and sets replaced_after in seconds.
await_replacement() {
  await "the workers of $lost are not replaced" has_workers "$(worker_count)" "$lost"
  replaced_after=$((SECONDS - lost_at))
}
