"""Measures how coordinators load and lead a job of ReCoRD's size, for one or more builds.

    large_data.py SUPERGLUE_DIR TOKENIZER_DIR BIN_DIR... [--only MEASUREMENT,...] [--scale FACTOR]

    start     CPU seconds and peak memory until the first step, and CPU seconds after a restart.
    parquet   The same until the first step, from the hub's Parquet layout. Requires pyarrow.
    follower  A follower's CPU time per step.
    catch-up  The leader's CPU time per step while it repairs metrics.jsonl, over the usual time.
    pause     The longest time without a step while three replicas are killed or restarted in turn.

The data repeats the passages of SUPERGLUE_DIR, with one query each. The costs per step do not depend
on its size, and are measured on 3,000 queries. The model is a tiny random T5 with the tokenizer in
TOKENIZER_DIR. The builds must reach the same state, which shows that their batches are identical.
Only the pause needs an idle machine. Requires psutil.
"""

import argparse
import contextlib
import itertools
import json
import pathlib
import re
import shutil
import socket
import tempfile
import time
import urllib.request

import psutil

import endurance
import record

QUERIES = {"train": 100_730, "val": 10_000}
JOB = ["--task=record", "--max-target-length=8"]
SHORT_STEPS = ["--max-source-length=32", "--eval-every=-1", "--steps=1000000"]
REPLICAS = endurance.REPLICAS


def write_jsonl(superglue, directory, scale):
    (directory / "ReCoRD").mkdir(parents=True)
    for split, queries in QUERIES.items():
        record.generate(f"{superglue}/ReCoRD/{split}.jsonl", directory / f"ReCoRD/{split}.jsonl", int(queries * scale))


def hub_row(line):
    """Converts a passage with one query to a row of aps/super_glue."""
    row = json.loads(line)
    text = row["passage"]["text"]
    spans = row["passage"]["entities"]
    entities = [text[span["start"]:span["end"] + 1] for span in spans]
    query = row["qas"][0]
    return {
        "passage": text,
        "query": query["query"],
        "entities": list(dict.fromkeys(entities)),
        "entity_spans": {"text": entities, "start": [s["start"] for s in spans], "end": [s["end"] + 1 for s in spans]},
        "answers": list(dict.fromkeys(answer["text"] for answer in query["answers"])),
        "idx": {"passage": row["idx"], "query": query["idx"]},
    }


def write_parquet(jsonl, directory):
    import pyarrow.parquet

    (directory / "record").mkdir(parents=True)
    for split, name in {"train": "train", "val": "validation"}.items():
        with open(jsonl / f"ReCoRD/{split}.jsonl") as lines:
            table = pyarrow.Table.from_pylist(list(map(hub_row, lines)))
        pyarrow.parquet.write_table(table, directory / f"record/{name}-00000-of-00001.parquet", row_group_size=1000)


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


def cpu_seconds(process):
    return sum(process.cpu_times()[:2])


def get(address, path):
    with contextlib.suppress(OSError), urllib.request.urlopen(f"http://{address}{path}", timeout=5) as response:
        return response.read().decode()
    return ""


def metric(address, name):
    match = re.search(rf"^{name}(?:{{.*}})? (\S+)", get(address, "/metrics"), re.M)
    return float(match[1]) if match else 0


class Cluster(endurance.Processes):
    """Runs coordinators and one worker in a directory of their own."""

    def __init__(self, programs, data):
        super().__init__(programs, pathlib.Path(tempfile.mkdtemp(dir=data.parent)))
        self.job = [*JOB, f"--model={data.parent}/model", f"--data={data}"]
        self.http = {}

    def wait_until(self, done):
        while not done():
            for name in self.running:
                self.check(name)
            time.sleep(0.2)

    def start_coordinator(self, name, address, *flags):
        self.http[name] = free_address()
        self.start(name, "dpt-coord", "--insecure", f"--listen={address}", f"--http={self.http[name]}",
                   f"--out={name}", *flags)

    def start_worker(self, coord):
        self.start("worker", "dpt-worker", "--insecure", "--cpu", "--threads=1", coord)

    def start_alone(self, *flags):
        address = free_address()
        self.start_coordinator("alone", address, *self.job, *flags)
        self.start_worker(f"--coord={address}")

    def start_replicas(self):
        addresses = [free_address() for _ in REPLICAS]
        peers = "--peers=" + ",".join(f"{name}={free_address()}" for name in REPLICAS)
        for name, address in zip(REPLICAS, addresses):
            self.start_coordinator(name, address, f"--id={name}", peers, *self.job, *SHORT_STEPS)
        coord = "--coord=" + ",".join(addresses)
        self.start_worker(coord)
        self.wait_until(lambda: all(endurance.last_step(self.work / name) >= 20 for name in REPLICAS))

    def leader(self):
        return next((name for name in REPLICAS if metric(self.http[name], "dpt_replica_leader")), None)

    def step(self, name):
        return metric(self.http[name], "dpt_job_step")

    def milliseconds_per_step(self, name, steps):
        first = self.step(name)
        before = cpu_seconds(self.running[name])
        self.wait_until(lambda: self.step(name) >= first + steps)
        return 1000 * (cpu_seconds(self.running[name]) - before) / (self.step(name) - first)


def measure_first_step(cluster):
    out = cluster.work / "alone"
    peaks = {}

    def has_reached(step):
        record.record_peaks(peaks, cluster.running["alone"])
        return endurance.last_step(out) >= step

    cluster.start_alone()
    cluster.wait_until(lambda: has_reached(1))
    seconds = cpu_seconds(cluster.running["alone"])
    cluster.wait_until(lambda: has_reached(20))
    return {"start, CPU s": seconds, "peak MiB": peaks["RssAnon"],
            "state at step 20": record.read_lines(out / "metrics.jsonl")[19]["state_digest"][:12]}


def measure_start(cluster):
    result = measure_first_step(cluster)
    cluster.kill_and_restart("alone")
    cluster.wait_until(lambda: '"generation":2,' in (cluster.work / "alone/metrics.jsonl").read_text())
    return result | {"restart, CPU s": cpu_seconds(cluster.running["alone"])}


def measure_follower(cluster):
    cluster.start_replicas()
    follower = next(name for name in REPLICAS if name != cluster.leader())
    return {"follower, CPU ms per step": cluster.milliseconds_per_step(follower, 96)}


def measure_catch_up(cluster):
    metrics = cluster.work / "alone/metrics.jsonl"
    cluster.start_alone(*SHORT_STEPS)
    cluster.wait_until(lambda: cluster.step("alone") >= 16)
    usual = cluster.milliseconds_per_step("alone", 128)

    cluster.running["alone"].suspend()
    lines = metrics.read_text().splitlines(keepends=True)
    metrics.write_text("".join(lines[:10]))
    cluster.kill_and_restart("alone")
    cluster.wait_until(lambda: cluster.step("alone") >= len(lines) + 20)
    behind = cluster.milliseconds_per_step("alone", 32)
    return {"usual, CPU ms per step": usual, "catching up, CPU ms per step": behind}


def measure_pause(cluster, restarts=20):
    """Kills the leader ten times, and then restarts the replicas in turn, each once all are ready."""
    cluster.start_replicas()
    step = 0
    stepped_at = time.monotonic()
    longest = 0

    def has_recovered(since):
        nonlocal step, stepped_at, longest
        latest = max(endurance.last_step(cluster.work / name) for name in REPLICAS)
        longest = max(longest, time.monotonic() - stepped_at)
        if latest > step:
            step = latest
            stepped_at = time.monotonic()
        return step > since + 20 and all(get(address, "/readyz") for address in cluster.http.values())

    for i, name in zip(range(restarts), itertools.cycle(REPLICAS)):
        if i < restarts // 2:
            name = cluster.leader() or name
        else:
            cluster.running[name].terminate()
            while cluster.running[name].poll() is None:
                has_recovered(step)
                time.sleep(0.1)
        with contextlib.suppress(psutil.NoSuchProcess):
            cluster.running[name].kill()
        process = cluster.running[name]
        process.wait()
        cluster.start(name, "dpt-coord", *process.args[1:])
        since = step
        cluster.wait_until(lambda: has_recovered(since))
    return {"longest pause, s": longest}


MEASUREMENTS = {
    "start": (measure_start, "jsonl"),
    "parquet": (measure_first_step, "parquet"),
    "follower": (measure_follower, "small"),
    "catch-up": (measure_catch_up, "small"),
    "pause": (measure_pause, "jsonl"),
}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("superglue")
    parser.add_argument("tokenizer", type=pathlib.Path)
    parser.add_argument("builds", nargs="+", type=pathlib.Path)
    parser.add_argument("--only", default=",".join(MEASUREMENTS))
    parser.add_argument("--scale", type=float, default=1)
    args = parser.parse_args()
    chosen = args.only.split(",")
    layouts = {MEASUREMENTS[name][1] for name in chosen}

    with tempfile.TemporaryDirectory() as work:
        work = pathlib.Path(work)
        endurance.write_model(work / "model", vocabulary=32128)
        (work / "model/tokenizer_config.json").unlink()
        shutil.copy(args.tokenizer / "spiece.model", work / "model")
        write_jsonl(args.superglue, work / "small", 3000 / QUERIES["train"])
        if layouts != {"small"}:
            write_jsonl(args.superglue, work / "jsonl", args.scale)
        if "parquet" in layouts:
            write_parquet(work / "jsonl", work / "parquet")

        for name, programs in itertools.product(chosen, args.builds):
            measure, layout = MEASUREMENTS[name]
            with Cluster(programs.resolve(), work / layout) as cluster:
                result = measure(cluster)
            result = {key: round(value, 1) if isinstance(value, float) else value for key, value in result.items()}
            print(name, programs, json.dumps(result), flush=True)


if __name__ == "__main__":
    main()
