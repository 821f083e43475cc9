"""Trains for 30,000 steps while a process is killed every minute, and compares with an undisturbed run.

    endurance.py run SUPERGLUE_DIR    Run both jobs, and write docs/results/record/endurance.json.
    endurance.py plot                 Draw docs/results/record/endurance.svg from that file.

The data has as many queries as ReCoRD. The model is a random T5 with one layer per stack, and its
prompt has as many parameters as that of T5-Large. Requires psutil, matplotlib, curl and the
programs in bin/.
"""

import argparse
import array
import contextlib
import hashlib
import itertools
import json
import math
import pathlib
import random
import shutil
import statistics
import struct
import subprocess
import tempfile
import time

import psutil

import record

ROOT = pathlib.Path(__file__).resolve().parents[4]
RESULTS = ROOT / "docs/results/record"

WIDTH = 32
# The prompt has 281 × (32 + 8) = 11,240 parameters.
JOB = ["--task=record", "--prompt-length=8", "--bottleneck=281", "--init-from=gaussian", "--lr=0.01",
       "--batch-size=8", "--micro-batch=4", "--max-source-length=48", "--max-target-length=8", "--eval-every=3000"]
REPLICAS = ["replica-0", "replica-1", "replica-2"]
# worker-0 is never killed, so that a slow leak has time to show.
WORKERS = ["worker-0", "worker-1"]
VICTIMS = ["leader", "worker-1", "follower"]
KILL_SECONDS = 60
SAMPLE_SECONDS = 5
STEPS_PER_POINT = 500
HISTORY = ["metrics.jsonl", "eval.jsonl", "trainer_state.json", "tensorboard"]
ADAPTERS = ["adapter.safetensors", "final.safetensors"]


def write_model(directory, vocabulary=384):
    """Writes a T5 with random weights and the embedded model's tokenizer."""
    shapes = {"shared": [vocabulary, WIDTH]}
    stacks = {"encoder": ["SelfAttention"], "decoder": ["SelfAttention", "EncDecAttention"]}
    for stack, attentions in stacks.items():
        shapes[f"{stack}.final_layer_norm"] = [WIDTH]
        shapes[f"{stack}.block.0.layer.0.SelfAttention.relative_attention_bias"] = [32, 1]
        for i, sublayer in enumerate([*attentions, "DenseReluDense"]):
            shapes[f"{stack}.block.0.layer.{i}.layer_norm"] = [WIDTH]
            for matrix in ["q", "k", "v", "o"] if sublayer in attentions else ["wi", "wo"]:
                shapes[f"{stack}.block.0.layer.{i}.{sublayer}.{matrix}"] = [WIDTH, WIDTH]

    generator = random.Random(1)
    header = {}
    values = array.array("f")
    for name, shape in shapes.items():
        start = 4 * len(values)
        values.extend(1 if len(shape) == 1 else generator.gauss(0, WIDTH**-0.5) for _ in range(math.prod(shape)))
        header[f"{name}.weight"] = {"dtype": "F32", "shape": shape, "data_offsets": [start, 4 * len(values)]}
    text = json.dumps(header).encode()
    text += b" " * (-len(text) % 8)

    directory.mkdir()
    (directory / "model.safetensors").write_bytes(struct.pack("<Q", len(text)) + text + values.tobytes())
    (directory / "config.json").write_text(json.dumps({
        "model_type": "t5", "vocab_size": vocabulary, "d_model": WIDTH, "d_kv": WIDTH, "d_ff": WIDTH, "num_heads": 1,
        "num_layers": 1, "decoder_start_token_id": 0, "eos_token_id": 1, "pad_token_id": 0}))
    shutil.copy(ROOT / "model/tiny/data/tokenizer_config.json", directory)


def mebibytes_on_disk(*paths):
    total = 0
    for path in paths:
        for file in [path, *path.rglob("*")]:
            with contextlib.suppress(FileNotFoundError):
                total += file.stat().st_size if file.is_file() else 0
    return total / 2**20


def mebibytes_in_memory(process):
    """Returns the anonymous memory of a process and its children."""
    usage = {}
    record.record_peaks(usage, process)
    return usage.get("RssAnon")


def last_step(out):
    with contextlib.suppress(FileNotFoundError, IndexError), open(out / "metrics.jsonl", "rb") as file:
        file.seek(max(0, file.seek(0, 2) - 4096))
        return json.loads(file.read().split(b"\n")[-2])["step"]
    return 0


def summarize(out):
    """Returns the digests of a finished job's outputs, and its median step times."""
    steps = record.read_lines(out / "metrics.jsonl")
    groups = [steps[i:i + STEPS_PER_POINT] for i in range(0, len(steps), STEPS_PER_POINT)]
    return {
        "steps": len(steps),
        "epochs": steps[-1]["epoch"],
        "generations": steps[-1]["generation"],
        "state_digest": steps[-1]["state_digest"],
        "adapters": {name: hashlib.sha256((out / name).read_bytes()).hexdigest() for name in ADAPTERS},
        "step_ms": [[g[-1]["step"], round(1000 * statistics.median(s["seconds"] for s in g), 2)] for g in groups],
    }


class Processes(contextlib.ExitStack):
    """Runs named processes, and appends the output of each to a log file."""

    def __init__(self, programs, work):
        super().__init__()
        self.programs = programs
        self.work = work
        self.running = {}

    def start(self, name, program, *args):
        with open(self.work / f"{name}.log", "a") as log:
            process = psutil.Popen([self.programs / program, *args], stdout=log, stderr=log, cwd=self.work)
        self.enter_context(process)
        self.callback(lambda: process.poll() is None and process.kill())
        self.running[name] = process
        return process

    def kill_and_restart(self, name):
        process = self.running[name]
        process.kill()
        process.wait()
        self.start(name, process.args[0].name, *process.args[1:])

    def check(self, name):
        if self.running[name].poll():
            raise SystemExit(f"{name} failed:\n" + (self.work / f"{name}.log").read_text()[-4000:])


def replica_metrics(index):
    command = ["curl", "--silent", "--max-time", "2", f"127.0.0.1:{17290 + index}/metrics"]
    return subprocess.run(command, capture_output=True, text=True).stdout.splitlines()


def find_victim(role):
    """Returns the name of a process in that role, or None during an election."""
    if role in WORKERS:
        return role
    wanted = f"dpt_replica_leader {int(role == 'leader')}"
    candidates = [name for i, name in enumerate(REPLICAS) if wanted in replica_metrics(i)]
    return random.choice(candidates) if candidates else None


def sample_cluster(processes, outs):
    state = [processes.work / name / "state" for name in REPLICAS]
    history = [mebibytes_on_disk(*(out / name for name in HISTORY)) for out in outs]
    return {
        "step": max(map(last_step, outs)),
        "memory": {name: mebibytes_in_memory(processes.running[name]) for name in REPLICAS + WORKERS},
        "state": round(max(map(mebibytes_on_disk, state)), 1),
        "history": round(max(history), 2),
        "outputs": round(max(mebibytes_on_disk(out) - size for out, size in zip(outs, history)), 2),
    }


def run_disturbed(processes, job):
    coord = "--coord=" + ",".join(f"127.0.0.1:{17270 + i}" for i in range(len(REPLICAS)))
    peers = "--peers=" + ",".join(f"{name}=127.0.0.1:{17280 + i}" for i, name in enumerate(REPLICAS))
    for i, name in enumerate(REPLICAS):
        processes.start(name, "dpt-coord", "--stay", "--insecure", "--nodes=2", f"--id={name}", peers,
                        f"--listen=127.0.0.1:{17270 + i}", f"--http=127.0.0.1:{17290 + i}",
                        f"--out={name}/out", f"--state-dir={name}/state", *job)
    for name in WORKERS:
        processes.start(name, "dpt-worker", "--insecure", "--cpu", "--threads=1", coord)
    while not find_victim("leader"):
        processes.check(REPLICAS[0])
        time.sleep(1)
    client = processes.start("client", "dpt", "wait", "--insecure", coord)

    outs = [processes.work / name / "out" for name in REPLICAS]
    roles = itertools.cycle(VICTIMS)
    role = next(roles)
    samples = []
    kills = []
    start = time.monotonic()
    while client.poll() is None:
        time.sleep(SAMPLE_SECONDS)
        for name in REPLICAS + WORKERS:
            processes.check(name)
        seconds = round(time.monotonic() - start)
        samples.append({"seconds": seconds} | sample_cluster(processes, outs))

        victim = find_victim(role) if seconds >= KILL_SECONDS * (len(kills) + 1) else None
        if victim:
            processes.kill_and_restart(victim)
            kills.append({"seconds": seconds, "step": samples[-1]["step"], "role": role, "process": victim})
            print(kills[-1], flush=True)
            role = next(roles)
    processes.check("client")

    subprocess.run([processes.programs / "dpt", "fetch", "--insecure", coord, "--out=fetched"],
                   cwd=processes.work, check=True)
    fetched = next((processes.work / "fetched").rglob("job.json")).parent
    return summarize(fetched) | {"kills": kills, "samples": samples}


def run_undisturbed(processes, job):
    trainer = processes.start("alone", "dpt", "train", "--workers=1", "--threads=1", "--out=alone", *job)
    out = processes.work / "alone"
    samples = []
    while trainer.poll() is None:
        samples.append({"step": last_step(out), "memory": mebibytes_in_memory(trainer)})
        time.sleep(SAMPLE_SECONDS)
    processes.check("alone")
    return summarize(out) | {"samples": samples}


def run(args):
    with tempfile.TemporaryDirectory() as temporary:
        work = pathlib.Path(temporary)
        write_model(work / "model")
        (work / "data/ReCoRD").mkdir(parents=True)
        for split, queries in {"train": 100_730, "val": 10_000}.items():
            record.generate(args.superglue / f"ReCoRD/{split}.jsonl", work / f"data/ReCoRD/{split}.jsonl", queries)

        flags = [*JOB, f"--steps={args.steps}"]
        job = [*flags, f"--model={work}/model", f"--data={work}/data"]
        result = {"flags": flags}
        for name, function in {"disturbed": run_disturbed, "undisturbed": run_undisturbed}.items():
            with Processes(args.bin.resolve(), work) as processes:
                result[name] = function(processes, job)
            RESULTS.mkdir(exist_ok=True)
            (RESULTS / "endurance.json").write_text(json.dumps(result, separators=(",", ":")) + "\n")

    for field in ("state_digest", "adapters"):
        if result["disturbed"][field] != result["undisturbed"][field]:
            raise SystemExit(f"the runs differ in {field}")
    print(f"the adapters are identical after {len(result['disturbed']['kills'])} kills")


def plot(_):
    import matplotlib.pyplot as plt

    result = json.loads((RESULTS / "endurance.json").read_text())
    disturbed = result["disturbed"]
    undisturbed = result["undisturbed"]
    samples = disturbed["samples"]
    steps = [sample["step"] for sample in samples]
    plt.rcParams["svg.fonttype"] = "none"
    figure, (memory, disk, step_time) = plt.subplots(3, sharex=True, figsize=(8, 7.5), layout="constrained")

    for name in REPLICAS + WORKERS:
        memory.plot(steps, [sample["memory"][name] or math.nan for sample in samples], label=name)
    alone = [sample for sample in undisturbed["samples"] if sample["memory"]]
    memory.plot([s["step"] for s in alone], [s["memory"] for s in alone], "k--", label="undisturbed run")
    memory.set_ylabel("Anonymous memory, MiB")

    for field, label in {"state": "raft log and snapshots", "history": "metrics history", "outputs": "other"}.items():
        disk.plot(steps, [sample[field] for sample in samples], label=label)
    disk.set_ylabel("Disk of a replica, MiB")

    step_time.plot(*zip(*disturbed["step_ms"]), label="three replicas")
    step_time.plot(*zip(*undisturbed["step_ms"]), "k--", label="undisturbed run")
    step_time.set_ylabel("Median step time, ms")
    step_time.set_xlabel("Step (a vertical line marks each killed process)")

    for axes in (memory, disk, step_time):
        for kill in disturbed["kills"]:
            axes.axvline(kill["step"], color="0.88", linewidth=0.8, zorder=0)
        axes.set_ylim(bottom=0)
        axes.legend(loc="upper left", bbox_to_anchor=(1, 1), frameon=False)
    figure.savefig(RESULTS / "endurance.svg", metadata={"Date": None})


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(required=True)
    commands.add_parser("plot").set_defaults(command=plot)
    runner = commands.add_parser("run")
    runner.set_defaults(command=run)
    runner.add_argument("superglue", type=pathlib.Path)
    runner.add_argument("--steps", type=int, default=30_000)
    runner.add_argument("--bin", type=pathlib.Path, default=ROOT / "bin", help="the directory of the programs")
    arguments = parser.parse_args()
    arguments.command(arguments)
