"""Measures the step time of a nearly free model on a disk whose syncs take 20 ms, for one or more builds.

    slowdisk.py BIN_DIR...

The builds take turns for three rounds, with their default commit settings. Requires strace.
"""

import json
import pathlib
import statistics
import subprocess
import sys
import tempfile

STEPS, WARMUP = 300, 30
SLOW_DISK = ["strace", "-f", "--seccomp-bpf", "-o", "/dev/null", "-e", "trace=fsync,fdatasync",
             "-e", "inject=fsync,fdatasync:delay_exit=20ms"]
JOB = ["--task=cb", "--batch-size=1", "--prompt-length=2", "--bottleneck=1", "--max-source-length=24",
       f"--steps={STEPS}", "--eval-every=-1", "--threads=1", "--quiet"]


def step_ms(programs, prefix):
    with tempfile.TemporaryDirectory() as out:
        subprocess.run([*prefix, f"{programs}/dpt", "train", *JOB, f"--out={out}"], check=True, capture_output=True)
        lines = pathlib.Path(out, "metrics.jsonl").read_text().splitlines()
    return round(1000 * statistics.mean(json.loads(line)["seconds"] for line in lines[WARMUP:]), 1)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        raise SystemExit(__doc__)
    for build in 3 * sys.argv[1:]:
        print(json.dumps({"programs": build, "step_ms": step_ms(build, []), "slow_step_ms": step_ms(build, SLOW_DISK)}))
