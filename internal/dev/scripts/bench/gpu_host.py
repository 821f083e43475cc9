"""Measures the host's CPU time in the default jobs on T5-Large, without a GPU.

nullcuda.c replaces the driver and cuBLASLt, so the figures include neither NVIDIA's CPU time nor a
GPU's. Run "make cuda" first. Pass several checkouts to compare versions in one run.
"""

import argparse
import contextlib
import itertools
import json
import math
import os
import pathlib
import shutil
import struct
import subprocess
import tempfile
import time

from bench.cluster import RESULTS, RTE_COLUMNS, free_address, read_lines
from bench.hosts import ROOT

VOCABULARY = 32128
WARMUP = 5

# Each method has its flags and its number of steps. Per-layer DPT is the default for a user's own columns.
METHODS = {
    "dpt": ("--data={work}/full --task=record", 200),
    "per-layer-short": ("--data={superglue}/COPA/train.jsonl --text-column=premise --target-column=choice1", 25),
    "per-layer-long": (f"--data={{superglue}}/RTE/train.jsonl {' '.join(RTE_COLUMNS)}", 25),
    "lora": ("--data={work}/small --task=record --method=lora", 25),
}

# The engine rightly rejects a driver that computes nothing, so the benchmark's build overlays these
# edits. The self-tests still run.
OVERLAY = {
    "model/engine/cuda/trial.go": ("if digest != want", "if digest != 0 && digest != want"),
    "model/engine/cuda/cuda.go": ("return cmp.Or(opt.SelfTest(e), ", "_ = opt.SelfTest(e); return cmp.Or("),
}


def tensors(dim, layers):
    yield "shared", [VOCABULARY, dim]
    for stack, attentions in ("encoder", ["SelfAttention"]), ("decoder", ["SelfAttention", "EncDecAttention"]):
        yield f"{stack}.final_layer_norm", [dim]
        yield f"{stack}.block.0.layer.0.SelfAttention.relative_attention_bias", [32, dim // 64]
        for block in range(layers):
            for i, kind in enumerate([*attentions, "DenseReluDense"]):
                layer = f"{stack}.block.{block}.layer.{i}"
                yield f"{layer}.layer_norm", [dim]
                if kind in attentions:
                    yield from ((f"{layer}.{kind}.{name}", [dim, dim]) for name in "qkvo")
                else:
                    yield f"{layer}.{kind}.wi", [4 * dim, dim]
                    yield f"{layer}.{kind}.wo", [dim, 4 * dim]


def write_model(tokenizer, out, dim, layers):
    """Writes a T5 whose weights are a sparse file of zeros."""
    out.mkdir()
    shutil.copyfile(tokenizer, out / "spiece.model")
    (out / "config.json").write_text(json.dumps({
        "model_type": "t5", "d_model": dim, "d_ff": 4 * dim, "d_kv": 64, "num_heads": dim // 64, "num_layers": layers,
        "vocab_size": VOCABULARY, "decoder_start_token_id": 0, "eos_token_id": 1, "pad_token_id": 0}))
    header, end = {}, 0
    for name, shape in tensors(dim, layers):
        start, end = end, end + 4 * math.prod(shape)
        header[name + ".weight"] = {"dtype": "F32", "shape": shape, "data_offsets": [start, end]}
    text = json.dumps(header).encode()
    text += b" " * (-len(text) % 8)
    with open(out / "model.safetensors", "wb") as f:
        f.write(struct.pack("<Q", len(text)) + text)
        f.truncate(f.tell() + end)


def write_split(source, target, queries):
    """Repeats the rows of a sample of ReCoRD."""
    rows = [json.loads(line) for line in source.open()]
    target.parent.mkdir(parents=True, exist_ok=True)
    with target.open("w") as out:
        for i, row in zip(range(queries), itertools.cycle(rows)):
            passage = row["passage"] | {"text": f"{row['passage']['text']} {i}"}
            print(json.dumps(row | {"idx": i, "passage": passage, "qas": [row["qas"][0] | {"idx": i}]}), file=out)


def build(checkout, out):
    out.mkdir()
    replace = {}
    for name, edit in OVERLAY.items():
        edited = out / pathlib.Path(name).name
        edited.write_text((checkout / name).read_text().replace(*edit))
        replace[str(checkout / name)] = str(edited)
    (out / "overlay.json").write_text(json.dumps({"Replace": replace}))
    script = '. "$0" && go build -tags gpu -trimpath -overlay "$1/overlay.json" -o "$1" ./cmd/dpt'
    subprocess.run(["bash", "-c", script, ROOT / "bin/cuda/env", out], cwd=checkout, check=True)
    for name in "dpt-coord", "dpt-worker":
        (out / name).symlink_to("dpt")


def cpu_seconds(process):
    fields = pathlib.Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def read_downloads():
    """Returns the driver's totals at each download, except those of the self-test on a small model."""
    return [entry for entry in read_lines(pathlib.Path(os.environ["NULLCUDA_LOG"])) if entry["flops"] > 1e12]


def train(programs, job, method):
    """Returns the CPU time of the coordinator and of its only worker, at the start and per step."""
    _, steps = METHODS[method]
    listen, run, samples = free_address(), programs / f"{method}-run", {}
    commands = {
        "coordinator": [programs / "dpt-coord", "--nodes=1", f"--listen={listen}", f"--out={run}", *job,
                        f"--steps={steps}", "--eval-every=-1"],
        "worker": [programs / "dpt-worker", f"--coord={listen}", "--gpu=0"],
    }
    with contextlib.ExitStack() as stack:
        processes = {}
        for name, command in commands.items():
            processes[name] = stack.enter_context(subprocess.Popen([*command, "--quiet"], stdout=subprocess.DEVNULL))
            stack.callback(processes[name].kill)

        metrics = run / "metrics.jsonl"
        while all(process.poll() is None for process in processes.values()):
            step = metrics.read_bytes().count(b"\n") if metrics.exists() else 0
            if WARMUP <= step < steps:
                samples.setdefault(step, cpu_seconds(processes["coordinator"]))
            time.sleep(0.05)
        if processes["coordinator"].wait(600):
            raise SystemExit(f"the job failed with {method}")

    # Workers run ahead of the commits, so their steps are delimited by the downloads of gradients.
    log = read_downloads()
    gradients = [b for a, b in zip(log, log[1:]) if b["bytes"] - a["bytes"] > 2**18]
    gradients = gradients[round(len(gradients) * WARMUP / steps) - 1:]
    per_step = lambda key: (gradients[-1][key] - gradients[0][key]) / (steps - WARMUP)
    return {
        "micro_batch": json.loads((run / "job.json").read_text())["settings"]["micro_batch"],
        "download_mb": per_step("bytes") / 1e6, "launches": per_step("launches"),
        "idle_ms": 1000 * per_step("idle"), "idle_cpu_ms": 1000 * per_step("idle_cpu"),
        "worker_ms": 1000 * per_step("cpu"), "worker_start_s": gradients[0]["cpu"] - WARMUP * per_step("cpu"),
    } | coordinator_costs(samples)


def coordinator_costs(samples):
    """Summarizes CPU seconds by committed step. A large state may be committed too rarely for that."""
    if len(samples) < 2:
        return {}
    first, last = min(samples), max(samples)
    return {"coordinator_ms": 1000 * (samples[last] - samples[first]) / (last - first),
            "coordinator_start_s": samples[first]}


def evaluate(programs, job):
    """Returns the work of evaluating the validation split, from its first decoded token."""
    subprocess.run([programs / "dpt", "eval", programs / "dpt-run", *job, "--gpu=0"], stdout=subprocess.DEVNULL,
                   check=True)
    log = read_downloads()
    first = next(entry for entry in log if entry["after"] == "argmax")
    return {"evaluation_" + key: log[-1][key] - first[key] for key in ("cpu", "launches", "flops")}


def main(args, work):
    library = work / "libnullcuda.so"
    subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_name("nullcuda.c")],
                   check=True)
    os.environ |= {"DPT_LIBCUDA": str(library), "DPT_LIBCUBLASLT": str(library), "NULLCUDA_LOG": f"{work}/log"}
    write_model(args.tokenizer, work / "model", dim=1024, layers=24)
    for size, train_queries in ("full", 100_730), ("small", 2_000):
        for split, queries in ("train", train_queries), ("val", train_queries // 10):
            write_split(args.superglue / f"ReCoRD/{split}.jsonl", work / size / f"ReCoRD/{split}.jsonl", queries)

    for i, checkout in enumerate(args.checkouts):
        programs = work / str(i)
        build(checkout.resolve(), programs)
        version = (checkout / "CHANGELOG.md").read_text().split("\n## ")[1].split()[0]
        for method in args.methods.split(","):
            flags, _ = METHODS[method]
            job = [f"--model={work}/model", *flags.format(work=work, superglue=args.superglue).split()]
            projected = i == 0 and method == "dpt"
            result = train(programs, job, method) | (evaluate(programs, job) if projected else {})
            line = json.dumps({"version": version, "method": method} | {k: round(v, 1) for k, v in result.items()})
            print(line, flush=True)
            with open(args.out, "a") as results:
                print(line, file=results)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("superglue", type=pathlib.Path, help="read COPA, RTE and ReCoRD from this directory")
    parser.add_argument("tokenizer", type=pathlib.Path, help="use this spiece.model of T5")
    parser.add_argument("checkouts", type=pathlib.Path, nargs="*", default=[ROOT], help="build these checkouts")
    parser.add_argument("--methods", default=",".join(METHODS), help="measure these methods")
    parser.add_argument("--out", default=RESULTS / "gpu_host.jsonl", help="append the results to this file")
    with tempfile.TemporaryDirectory() as temporary:
        main(parser.parse_args(), pathlib.Path(temporary))
