#!/usr/bin/env bash
# Run a sweep on SuperGLUE with the standard recipe, and store its results and report as NAME in
# docs/results/few-shot.
#
#     SUPERGLUE=DIR run_sweep.sh NAME SWEEP_FLAGS...
#
# DPT overrides the program and RUNS the output directory. Run results/superglue.py afterward.
set -euo pipefail
dpt=${DPT:-bin/dpt} out=${RUNS:-runs}/$1 results=$(dirname "${BASH_SOURCE[0]}")/../../../../docs/results/few-shot/$1
shift
"$dpt" sweep --recipe standard --data "$SUPERGLUE" --threads 1 --out "$out" "$@"
mkdir -p "$results"
echo "$*" >"$results/flags.txt"
cp "$out/tables.csv" "$results"
# Paths are local, and the evaluations quote the data, so neither is kept.
python3 - "$out/results.jsonl" >"$results/results.jsonl" <<'END'
import json, sys
for r in map(json.loads, open(sys.argv[1])):
    names = "task", "method", "prompt_length", "bottleneck", "shots", "seed", "lr", "trainable_parameters"
    kept = {name: r["settings"][name] for name in names if r["settings"][name]}
    kept |= {name: r[name] for name in ("key", "metrics", "seconds", "state_digest")}
    kept["evaluations"] = [{name: e[name] for name in ("step", "score", "loss")} for e in r["evaluations"]]
    print(json.dumps(kept))
END
