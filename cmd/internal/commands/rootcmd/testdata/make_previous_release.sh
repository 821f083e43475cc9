#!/bin/bash
# Write previous-release.zip, which holds interrupted runs for upgrade_test.go. After each release,
# run this script with the directory of that release's programs. It needs zip, and the ports 7471 to
# 7476 on loopback.
#
# For each of the jobs train, sweep and replicas, the archive has the interrupted output directory,
# its flags in NAME.flags, and the job.json of each undisturbed run below undisturbed/.
set -euo pipefail
bin=$(realpath "${1:?usage: $0 BIN_DIR}")
here=$(dirname "$(realpath "$0")")

# Runs record absolute paths. The test replaces this one with its own directory.
project=/tmp/dpt-project
mkdir "$project"
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$project"' EXIT
cd "$project"

mkdir model
cp "$here"/../../../../../model/tiny/data/{config.json,model.safetensors,tokenizer_config.json} model
write_sums() {
  echo text,answer
  for ((i = 0; i < $1; i++)); do echo "$i + 1,$((i + 1))"; done
}
write_sums 40 >train.csv
write_sums 100 >val.csv

# The jobs leave most settings to the defaults, which the next release may change.
job="--model model --data train.csv --val-data val.csv --text-column text --target-column answer"
job+=" --prompt-length 2 --batch-size 2 --max-target-length 4 --steps 40"
echo "$job --method dpt --patience 5" >train.flags
echo "$job --prompt-layers input --seeds 1,2,3 --max-eval-samples 8 --nodes 1" >sweep.flags
echo "$job --prompt-layers input --max-eval-samples 8" >replicas.flags

# await_steps waits until the run that matches a pattern has three steps.
await_steps() {
  until [ "$(cat $1/metrics.jsonl 2>/dev/null | wc -l)" -ge 3 ]; do sleep 0.005; done
}

"$bin/dpt" train $(<train.flags) --out undisturbed/train
"$bin/dpt" train $(<train.flags) --out train &
await_steps train
kill -TERM $!
wait $! || true

# The sweep is stopped with one run finished, one interrupted and one not begun.
"$bin/dpt" sweep $(<sweep.flags) --out undisturbed/sweep
"$bin/dpt" sweep $(<sweep.flags) --out sweep &
await_steps 'sweep/runs/*-seed2'
kill -TERM $!
wait $! || true

# The replicas are killed, so that their steps are only in the log, and not in a snapshot.
"$bin/dpt" train $(<replicas.flags) --out undisturbed/replicas
port=7474
for id in a b c; do
  "$bin/dpt-coord" $(<replicas.flags) --insecure --id $id --out replicas/$id --listen 127.0.0.1:$port \
    --peers a=127.0.0.1:7471,b=127.0.0.1:7472,c=127.0.0.1:7473 &
  port=$((port + 1))
done
"$bin/dpt-worker" --insecure --coord 127.0.0.1:7474,127.0.0.1:7475,127.0.0.1:7476 --id worker &
await_steps replicas/a
kill -KILL $(jobs -p)
wait || true

# The archive omits what the test does not need, so that it stays small.
find undisturbed -type f ! -name job.json -delete
rm -r model sweep/figure-* sweep/runs/*-seed1/state sweep/runs/*/adapter replicas/*/adapter
rm -f "$here/previous-release.zip"
zip -qr9DX "$here/previous-release.zip" .
