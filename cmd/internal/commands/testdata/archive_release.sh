#!/bin/bash
# Write release-VERSION.zip, which holds runs for upgrade_test.go. After each release, run this script
# with the directory of that release's programs. It needs zip, Python with pyarrow, and the ports 7471
# to 7476 on loopback. The programs must come from "make gpu", and LIBCUDA is that release's emulated GPU
# (see package emulated).
#
# For each job, the archive has the output directory, its flags in NAME.flags, and below undisturbed/
# the job.json with which that release has ended it. The jobs train, gpu, sweep and replicas are interrupted.
# Those in finished/ have two steps, and the release has extended their undisturbed copies to four.
# shellcheck disable=SC2046 # The files of flags, and the list of jobs, are split into words.
set -euo pipefail
bin=$(realpath "${1:?usage: $0 BIN_DIR LIBCUDA}")
emulator=$(realpath "${2:?usage: $0 BIN_DIR LIBCUDA}")
here=$(dirname "$(realpath "$0")")
archive=$here/release-$("$bin/dpt" --version | sed -nE '1s/^dpt ([0-9]+\.[0-9]+).*/\1/p').zip
if [ -e "$archive" ]; then
  echo "$archive exists, and the archive of a release is never replaced" >&2
  exit 1
fi

# Runs record absolute paths. The test replaces this one with its own directory.
project=/tmp/dpt-project
mkdir "$project"
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$project"' EXIT
cd "$project"

mkdir model
cp "$here"/../../../../model/tiny/data/{config.json,model.safetensors,tokenizer_config.json} model
write_sums() {
  echo text,answer
  for ((i = $1; i < $2; i++)); do echo "$i + 1,$((i + 1))"; done
}
write_sums 0 40 >train.csv
write_sums 40 52 >val.csv

# These files are those whose reading has changed between releases, and one of each other format.
{
  echo text,label
  for ((i = 0; i < 144; i++)); do echo "item $i,c$((i % 12))"; done
} >classes.csv
mkdir matched
write_json_sums() {
  for ((i = $1; i < $2; i++)); do echo "{\"text\": \"$i + 1\", \"answer\": \"$((i + 1))\"}"; done
}
write_json_sums 0 40 >matched/train.jsonl
write_json_sums 40 46 >matched/validation_matched.jsonl
printf '%s\n' "name = 'sums'" "source = '{text}'" "answer = 'answer'" >matched/sums.toml
"${PYTHON:-python3}" - <<'END'
import pyarrow as pa
import pyarrow.parquet as pq

scores = pa.array([i / 10 for i in range(40)], pa.float32())
pq.write_table(pa.table({"text": [f"pair {i}" for i in range(40)], "score": scores}), "scores.parquet")
END

# The jobs leave most settings to the defaults, which the next release may change.
job="--model model --data train.csv --val-data val.csv --text-column text --target-column answer"
job+=" --prompt-length 2 --batch-size 2 --max-target-length 4 --steps 24"
echo "$job --method dpt --patience 5" >train.flags
echo "$job --prompt-layers input --seeds 1,2,3 --max-eval-samples 8 --nodes 1" >sweep.flags
echo "$job --prompt-layers input --max-eval-samples 8" >replicas.flags
echo "${job/--steps 24/--steps 6} --prompt-layers input --max-eval-samples 2 --gpus 1 --dtype f32" >gpu.flags

mkdir finished undisturbed undisturbed/finished
finish() {
  local name=finished/$1
  echo "--model model --batch-size 2 --max-target-length 4 --steps 2 --threads 1 ${*:2}" >"$name.flags"
  "$bin/dpt" train $(<"$name.flags") --out "$name"
  cp -r "$name" "undisturbed/$name"
  "$bin/dpt" resume "undisturbed/$name" --steps 4
}
prompt=(--prompt-layers input --prompt-length 2)
finish classes --data classes.csv --text-column text --label-column label --head lm "${prompt[@]}"
finish matched --data matched --text-column text --target-column answer --method pt --prompt-length 1
finish task --task matched/sums.toml "${prompt[@]}"
finish scores --data scores.parquet --text-column text --target-column score "${prompt[@]}"
finish continued --data train.csv --text-column text --target-column answer --init finished/scores
"$bin/dpt" train --model model --steps 1 --eval-every -1 --method lora --lora-r 1 --target-modules q --out lora
mv lora/adapter.safetensors lora.safetensors

# await_steps waits until the run that matches a pattern has two steps.
# shellcheck disable=SC2086 # The pattern must be expanded each time.
await_steps() {
  until [ "$(cat $1/metrics.jsonl 2>/dev/null | wc -l)" -ge 2 ]; do sleep 0.002; done
}

"$bin/dpt" train $(<train.flags) --out undisturbed/train
nice "$bin/dpt" train $(<train.flags) --out train &
await_steps train
kill -TERM $!
wait $! && exit 1 # It has finished before the signal, so try again.

on_gpu=(env DPT_LIBCUDA="$emulator" DPT_LIBCUBLASLT=none "$bin/dpt")
"${on_gpu[@]}" train $(<gpu.flags) --out undisturbed/gpu
"${on_gpu[@]}" train $(<gpu.flags) --out gpu &
await_steps gpu
kill -TERM $!
wait $! && exit 1

# The sweep is stopped with one run finished, one interrupted and one not begun.
"$bin/dpt" sweep $(<sweep.flags) --out undisturbed/sweep
nice "$bin/dpt" sweep $(<sweep.flags) --out sweep &
await_steps 'sweep/runs/*-seed2'
kill -TERM $!
wait $! && exit 1 # It has finished before the signal, so try again.

# The replicas are killed, so that their steps are only in the log, and not in a snapshot.
"$bin/dpt" train $(<replicas.flags) --out undisturbed/replicas
port=7474
for id in a b c; do
  "$bin/dpt-coord" $(<replicas.flags) --insecure --id $id --out replicas/$id --listen 127.0.0.1:$port \
    --peers a=127.0.0.1:7471,b=127.0.0.1:7472,c=127.0.0.1:7473 &
  port=$((port + 1))
done
nice "$bin/dpt-worker" --insecure --coord 127.0.0.1:7474,127.0.0.1:7475,127.0.0.1:7476 --id worker &
await_steps replicas/a
kill -KILL $(jobs -p)
wait || true

# The archive omits what the test does not need, so that it stays small.
find undisturbed -type f ! -name job.json -delete
rm -r model lora sweep/figure-* sweep/report.html sweep/runs/*-seed1/state {sweep/runs,replicas,finished}/*/adapter
rm -rf train/adapter/modeling_dpt.py gpu/adapter
zip -qr9DX "$archive" .
