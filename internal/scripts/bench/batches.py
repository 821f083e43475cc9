"""Measures the coordinator's CPU time per step on data of ReCoRD's size, for one or more builds.

    batches.py SUPERGLUE_DIR BIN_DIR...

The batches are those of the default job, with T5's tokenizer. The model is a tiny random T5, so
that one CPU worker is fast, but its prompt has as many parameters as the paper's for T5-Large. The
builds must end in the same state, which shows that their batches are identical. Requires psutil.
"""

import json
import pathlib
import subprocess
import sys
import tempfile
import time

import psutil

import endurance
import record

FIRST_STEP, LAST_STEP = 32, 352
JOB = ["--task=record", "--prompt-length=8", "--bottleneck=281", "--init-from=gaussian", "--lr=0.01",
       f"--steps={LAST_STEP + 32}", "--eval-every=-1", "--threads=1", "--quiet"]


def measure(programs, out, flags):
    with psutil.Popen([f"{programs}/dpt", "train", *JOB, *flags, f"--out={out}"], stdout=subprocess.DEVNULL) as process:
        def sample_at(step):
            """Returns the step and the coordinator's CPU seconds, which exclude its worker's."""
            while endurance.last_step(out) < step:
                if process.poll() is not None:
                    raise SystemExit(f"{programs}: the job failed")
                time.sleep(0.02)
            return endurance.last_step(out), sum(process.cpu_times()[:2])

        first, before = sample_at(FIRST_STEP)
        last, after = sample_at(LAST_STEP)
        resident = process.memory_info().rss

    return {
        "programs": programs,
        "cpu_ms_per_step": round(1000 * (after - before) / (last - first), 1),
        "startup_cpu_seconds": round(before, 1),
        "resident_mib": resident >> 20,
        "state_digest": json.loads((out / "job.json").read_text())["state_digest"][:12],
    }


def main(superglue, *builds):
    tokenizer = subprocess.check_output([f"{builds[0]}/dpt", "model", "get", "google-t5/t5-small"], text=True).strip()
    with tempfile.TemporaryDirectory() as directory:
        work = pathlib.Path(directory)
        (work / "ReCoRD").mkdir()
        record.generate(f"{superglue}/ReCoRD/train.jsonl", work / "ReCoRD/train.jsonl", 100_730)
        endurance.write_model(work / "model", vocabulary=32128)
        flags = [f"--data={work}", f"--model={work}/model", f"--tokenizer={tokenizer}"]
        results = [measure(programs, work / f"run{i}", flags) for i, programs in enumerate(builds)]

    print("\n".join(map(json.dumps, results)))
    if len({result["state_digest"] for result in results}) > 1:
        raise SystemExit("the builds trained different adapters")


if __name__ == "__main__":
    if len(sys.argv) < 3:
        raise SystemExit(__doc__)
    main(*sys.argv[1:])
