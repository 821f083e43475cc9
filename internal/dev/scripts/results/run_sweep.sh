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
"$dpt" report "$out"
mkdir -p "$results"
echo "$*" >"$results/flags.txt"
cp "$out/tables.csv" "$results"
# The model's path is local, so only its name is kept.
python3 - "$out/results.jsonl" >"$results/results.jsonl" <<'END'
import json, sys
for r in map(json.loads, open(sys.argv[1])):
    r["lr"] = r["settings"]["lr"]
    print(json.dumps({k: v for k, v in r.items() if k not in ("model", "settings", "job_id")}))
END
