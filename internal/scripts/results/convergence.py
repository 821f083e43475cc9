#!/usr/bin/env python3
"""Reproduces the convergence results in docs/results.

Usage: convergence.py DPT DATA WORK [TASK-VARIANT-RATE[-STEPS]...]

DPT, DATA and WORK are as for results/custom.py. Each run, such as banking77-all_muon-0.1, writes a
file to docs/results/convergence. The tables and the plot are then rebuilt from all files there.
"""

import json
import pathlib
import shutil
import statistics
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from results import custom
import sections

RESULTS = custom.ROOT / "docs/results/convergence"
TASKS = {"banking77": ("Banking77", 160), "disfl": ("Disfl-QA", 100)}
VALIDATION_ROWS = 150


def dpt_flags(layers, length, rank, optimizer):
    return f"--prompt-layers {layers} --prompt-length {length} --bottleneck {rank} --optimizer {optimizer}"


VARIANTS = {
    "input_adamw": ("Input DPT, AdamW", dpt_flags("input", 10, 10, "adamw")),
    "input_muon": ("Input DPT, Muon", dpt_flags("input", 10, 10, "muon")),
    "all_adamw": ("Per-layer DPT, 10 vectors, rank 4, AdamW", dpt_flags("all", 10, 4, "adamw")),
    "all_muon": ("Per-layer DPT, 10 vectors, rank 4, Muon", dpt_flags("all", 10, 4, "muon")),
    "long_muon": ("Per-layer DPT, 32 vectors, rank 5, Muon", dpt_flags("all", 32, 5, "muon")),
    "longer_muon": ("Per-layer DPT, 60 vectors, rank 5, Muon", dpt_flags("all", 60, 5, "muon")),
    "default_muon": ("Per-layer DPT, 32 vectors, rank 16, Muon", dpt_flags("all", 32, 16, "muon")),
    "lora_adamw": ("LoRA, AdamW", "--method lora --optimizer adamw"),
}


def prepare(task):
    """Returns the training file and the validation examples. Banking77's labels become words."""
    words = lambda y: y.replace("_", " ") if task == "banking77" else y
    splits = {split: [(x, words(y)) for x, y in rows] for split, rows in custom.read(task).items()}
    path = custom.WORK / f"{task}-pairs" / "train.jsonl"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("".join(json.dumps({"source": x, "target": y}) + "\n" for x, y in splits["train"]))
    return path.parent, splits["val"][:VALIDATION_ROWS]


def train(name):
    task, variant, rate, *budget = name.split("-")
    steps = budget[0] if budget else TASKS[task][1]
    out, (data, validation) = custom.WORK / "runs" / name, prepare(task)
    shutil.rmtree(out, ignore_errors=True)
    flags = f"--head lm {VARIANTS[variant][1]} --lr {rate} --steps {steps} --eval-every -1"
    _, seconds = custom.dpt("train", "--task", "pairs", "--data", data, "--out", out, "--quiet", *flags.split())
    return {
        "task": task, "variant": variant, "rate": float(rate), "steps": int(steps), "flags": flags,
        "parameters": json.loads((out / "job.json").read_text())["settings"]["trainable_parameters"],
        "cpu_seconds": seconds,
        "loss": custom.score(validation, "--adapter", out)[-1]["loss"],
        "training_losses": [round(step["loss"], 3) for step in custom.lines(out / "metrics.jsonl")],
    }


def report():
    """Writes a table for each task, and plots each variant's best run and the paper's settings."""
    import matplotlib.pyplot as plt
    plt.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "0"})
    all_runs = sorted((json.loads(p.read_text()) for p in RESULTS.glob("*.json")), key=lambda r: r["rate"])
    _, axes = plt.subplots(1, len(TASKS), figsize=(10, 3.8), layout="tight")
    for ax, (task, (title, full)) in zip(axes, TASKS.items()):
        rows, ends = [], []
        for color, (variant, (label, _)) in enumerate(VARIANTS.items()):
            mine = [r for r in all_runs if (r["task"], r["variant"]) == (task, variant)]
            for steps in sorted({r["steps"] for r in mine}, reverse=True):
                runs = [r for r in mine if r["steps"] == steps]
                best = min(runs, key=lambda r: r["loss"])
                losses = [f"{r['rate']:g}: " + ("**{:.3f}**" if r is best else "{:.3f}").format(r["loss"])
                          for r in runs]
                seconds = statistics.median(r["cpu_seconds"] for r in runs)
                rows.append([label, f"{best['parameters']:,}", steps, f"{seconds:.0f}", ", ".join(losses)])
                for r in runs:
                    if steps == full and (r is best or (variant, r["rate"]) == ("input_adamw", 0.3)):
                        marks = range(10, steps + 1, 10)
                        curve = [statistics.mean(r["training_losses"][max(0, i - 20) : i]) for i in marks]
                        ax.plot([seconds * i / steps for i in marks], curve, "-" if r is best else "--",
                                color=f"C{color}", label=f"{label} {r['rate']:g}")
                        ends.append(curve[-1])
        header = ["Method", "Parameters", "Steps", "CPU seconds", "Validation loss by learning rate"]
        sections.write_result("convergence-" + task, header, rows)
        ax.set(title=title, xlabel="CPU seconds (prorated by step)", ylabel="training loss, mean of 20 steps",
               xlim=0, ylim=(0.8 * min(ends), 2.2 * max(ends)))
        ax.legend(fontsize="small")
    plt.savefig(RESULTS / "curves.svg", metadata={"Date": None})


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    custom.DPT, custom.DATA, custom.WORK = (pathlib.Path(p).resolve() for p in sys.argv[1:4])
    RESULTS.mkdir(exist_ok=True)
    for run in sys.argv[4:]:
        result = train(run)
        (RESULTS / f"{run}.json").write_text(json.dumps(result) + "\n")
        print(run, result["loss"], result["cpu_seconds"], flush=True)
    report()
