#!/usr/bin/env bash
# Train on SuperGLUE and store the result as NAME in docs/results/superglue/runs.jsonl.
#
#     SUPERGLUE=DIR run_superglue.sh NAME TRAIN_FLAGS...
#
# DPT overrides the program and RUNS the output directory. Run results/superglue.py afterward.
set -euo pipefail
here=$(dirname "${BASH_SOURCE[0]}") name=$1 out=${RUNS:-runs}/$1
shift
[ ! -e "$out" ] || { echo "$out exists; remove it so that the CPU time covers the whole run" >&2; exit 1; }
mkdir -p "$out"
TIMEFORMAT='%U %S'
{ time "${DPT:-bin/dpt}" train --data "$SUPERGLUE" --threads 1 --out "$out" "$@" >"$out.log" 2>&1; } 2>"$out.time"
python3 "$here/superglue.py" collect "$out" "$name" "$@"
