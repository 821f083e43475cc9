#!/usr/bin/env bash
# Run a sweep on SuperGLUE with the standard recipe, and store its results as NAME in
# docs/results/few-shot/runs.jsonl.
#
#     SUPERGLUE=DIR run_sweep.sh NAME SWEEP_FLAGS...
#
# DPT overrides the program and RUNS the output directory. Run results/superglue.py afterward.
set -euo pipefail
here=$(dirname "${BASH_SOURCE[0]}") name=$1 out=${RUNS:-runs}/$1
shift
"${DPT:-bin/dpt}" sweep --recipe standard --data "$SUPERGLUE" --threads 1 --out "$out" "$@"
python3 "$here/superglue.py" collect-sweep "$out" "$name" "$@"
