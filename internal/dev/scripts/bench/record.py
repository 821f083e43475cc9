"""Measures the peak memory of deploy/record's job, with as many training queries as ReCoRD has.

    record.py SUPERGLUE_DIR load    Load the job with 10,000 validation queries, without workers.
    record.py SUPERGLUE_DIR train   Train for 3 steps and evaluate 16 queries on two workers. They
                              download the model from the coordinator, and one is killed.

Requires psutil, unshare and the programs in bin/.
"""

import contextlib
import itertools
import json
import pathlib
import re
import sys
import tempfile
import time

import psutil

ROOT = pathlib.Path(__file__).resolve().parents[4]
ADDRESS = "127.0.0.1:17070"
# This prefix hides the coordinator's copy of the model from a worker.
HIDE_MODEL = ["unshare", "-rm", "sh", "-c", 'mount -t tmpfs none ~/.cache/huggingface && exec "$@"', "sh"]


def generate(source, target, queries):
    """Writes one query per passage, cycling through the source and making each passage unique."""
    templates = []
    with open(source) as lines:
        for line in lines:
            row = json.loads(line)
            row["passage"]["text"] += " @INDEX@"
            text = json.dumps(row | {"idx": "@INDEX@", "qas": [row["qas"][0] | {"idx": "@INDEX@"}]})
            templates.append(text.replace('"@INDEX@"', "@INDEX@"))
    with open(target, "w") as out:
        for i, template in zip(range(queries), itertools.cycle(templates)):
            print(template.replace("@INDEX@", str(i)), file=out)


def record_peaks(peaks, process):
    """Updates the peaks, in MiB, of two fields of /proc/PID/status, summed over child processes."""
    with contextlib.suppress(psutil.Error, OSError):
        status = "".join(pathlib.Path(f"/proc/{p.pid}/status").read_text() for p in [process, *process.children()])
        for field in ("RssAnon", "VmHWM"):
            peaks[field] = max(peaks.get(field, 0), sum(map(int, re.findall(field + r":\s*(\d+)", status))) // 1024)


def read_lines(path):
    return [json.loads(line) for line in path.open()] if path.exists() else []


def measure(data, train):
    with contextlib.ExitStack() as stack:
        work = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        out = work / "out"

        def start(program, *args, prefix=()):
            process = stack.enter_context(psutil.Popen([*prefix, ROOT / "bin" / program, *args], stdout=sys.stderr))
            stack.callback(lambda: process.poll() is None and process.kill())
            return process

        def start_worker(name):
            return start("dpt-worker", f"--coord={ADDRESS}", f"--cache={work / name}", "--threads=1", "--stay",
                         prefix=HIDE_MODEL)

        (work / "ReCoRD").mkdir()
        for split, queries in {"train": 100_730, "val": 16 if train else 10_000}.items():
            generate(f"{data}/ReCoRD/{split}.jsonl", work / f"ReCoRD/{split}.jsonl", queries)
        manifest = (ROOT / "deploy/record/coordinator.yaml").read_text()
        shipped = re.findall(r"- (--(?!data)\S+)", manifest)
        coordinator = start("dpt-coord", *shipped, "--recipe=paper", "--batch-size=32", "--micro-batch=2",
                            "--max-target-length=32", "--steps=3", f"--data={work}",
                            "--stay", "--nodes=2", f"--listen={ADDRESS}", f"--out={out}")
        client = start("dpt", "wait", f"--coord={ADDRESS}")
        processes = {"coordinator": coordinator}
        if train:
            processes |= {name: start_worker(name) for name in ("a", "b")}
        peaks = {name: {} for name in processes}
        killed = False
        while client.poll() is None and (train or not (out / "job.json").exists()):
            time.sleep(0.2)
            for name, process in processes.items():
                if process.poll() is not None:
                    raise SystemExit(f"process {name} exited")
                record_peaks(peaks[name], process)
            if not killed and read_lines(out / "metrics.jsonl"):
                time.sleep(20)  # The second step is now in progress.
                processes["b"].kill()
                processes["b"], killed = start_worker("b"), True
        if client.poll():
            raise SystemExit("the job failed")
        job = json.loads((out / "job.json").read_text())
        return {
            "peak_mib": peaks,
            "steps": read_lines(out / "metrics.jsonl"),
            "untuned": job.get("untuned"),
            "evaluations": [{k: e[k] for k in ("step", "loss", "metrics")} for e in read_lines(out / "eval.jsonl")],
        }


if __name__ == "__main__":
    if sys.argv[2:] not in (["load"], ["train"]):
        raise SystemExit(__doc__)
    print(json.dumps(measure(sys.argv[1], sys.argv[2] == "train")))
