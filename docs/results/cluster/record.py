"""Prints the coordinator's peak memory while it loads deploy/record's job with generated data.

Usage: record.py SUPERGLUE_DIR [dpt submit flags]. Requires psutil and the programs in bin/.
"""

import contextlib
import itertools
import json
import pathlib
import re
import subprocess
import sys
import tempfile
import time

import psutil

ROOT = pathlib.Path(__file__).resolve().parents[3]
ADDRESS = "127.0.0.1:17070"
QUERIES = {"train": 100_730, "val": 10_000}


def generate(source, target, queries):
    """Writes one query per passage, cycling through the source and making each passage unique."""
    with open(source) as lines, open(target, "w") as out:
        for i, line in zip(range(queries), itertools.cycle(lines)):
            row = json.loads(line)
            row["passage"]["text"] += f" {i}"
            print(json.dumps(row | {"idx": i, "qas": [row["qas"][0] | {"idx": i}]}), file=out)


def memory_mib(process, field):
    """Sums a field of /proc/PID/status over a process and its children."""
    total = 0
    with contextlib.suppress(psutil.Error, OSError):
        for p in [process, *process.children()]:
            status = pathlib.Path(f"/proc/{p.pid}/status").read_text()
            total += sum(map(int, re.findall(field + r":\s*(\d+)", status)))
    return total // 1024


def measure(data, *flags):
    with contextlib.ExitStack() as stack:
        def start(program, *args):
            process = stack.enter_context(psutil.Popen([ROOT / "bin" / program, *args], stdout=sys.stderr))
            stack.callback(lambda: process.poll() is None and process.kill())
            return process

        work = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (work / "ReCoRD").mkdir()
        for split, queries in QUERIES.items():
            generate(f"{data}/ReCoRD/{split}.jsonl", work / f"ReCoRD/{split}.jsonl", queries)
        coordinator = start("dpt-coord", "--queue", f"--listen={ADDRESS}", f"--out={work}/out")
        status = [ROOT / "bin/dpt", "status", f"--coord={ADDRESS}"]
        while coordinator.poll() is None and subprocess.run(status, capture_output=True).returncode:
            time.sleep(1)
        shipped = re.findall(r"- (--(?!coord|data)\S+)", (ROOT / "deploy/record/submit.yaml").read_text())
        submit = start("dpt", "submit", *shipped, *flags, f"--coord={ADDRESS}", f"--data={work}")
        peaks = {"RssAnon": 0, "VmHWM": 0}
        while not (work / "out/record-1/job.json").exists():
            if submit.poll() is not None or coordinator.poll() is not None:
                raise SystemExit("the job failed to load")
            time.sleep(0.2)
            peaks = {field: max(peak, memory_mib(coordinator, field)) for field, peak in peaks.items()}
        return peaks


if __name__ == "__main__":
    if len(sys.argv) < 2:
        raise SystemExit(__doc__)
    print(json.dumps({"peak_mib": measure(*sys.argv[1:])}))
