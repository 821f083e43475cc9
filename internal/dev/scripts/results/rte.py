"""Generates the table and the figure of docs/results/rte, which repeats the paper's experiment on RTE.

    rte.py                                 Update the table and the figure. Needs matplotlib.
    rte.py collect RUN COMMIT CPU_SECONDS  Record a run directory, which may be unfinished.

A run takes many hours, and may be resumed several times. CPU_SECONDS is the sum over all of its processes.
"""

import json
import sys
from pathlib import Path

import sections

RESULTS = sections.ROOT / "docs/results/rte"
COMMAND = ("dpt train --model google-t5/t5-small --data superglue --task rte --recipe paper --method {method} "
           "--seed {seed} --workers 2 --threads 1")
METHODS = {"dpt": "DPT", "pt": "Prompt tuning"}
COLORS = {"dpt": "#0072B2", "pt": "#D55E00"}
# These are the means and standard deviations of three seeds in Tables 1 and 3 of Xiao et al. (2023).
PAPER = {"dpt": (70.51, 1.98), "pt": (59.92, 3.12)}
EPOCHS = 100
# A reader can check a repetition against the state digests at multiples of this step, long before it ends.
DIGEST_INTERVAL = 1000


def read_lines(path):
    return [json.loads(line) for line in path.read_text().splitlines()]


def collect(run, commit, cpu_seconds):
    job = json.loads(Path(run, "job.json").read_text())
    settings = job["settings"]
    steps = read_lines(Path(run, "metrics.jsonl"))
    result = {
        "method": settings["method"],
        "seed": settings["seed"],
        "command": COMMAND.format(**settings),
        "commit": commit,
        "cpu_seconds": round(float(cpu_seconds)),
        "steps": steps[-1]["step"],
        "majority": job["majority"]["accuracy"],
        "state_digests": {s["step"]: s["state_digest"] for s in steps if s["step"] % DIGEST_INTERVAL == 0},
        "evaluations": [
            {"epoch": e["step"] // settings["steps_per_epoch"], "accuracy": e["metrics"]["accuracy"], "loss": e["loss"]}
            for e in read_lines(Path(run, "eval.jsonl"))],
    }
    result_path = RESULTS / "{method}-{seed}.json".format(**settings)
    result_path.write_text(json.dumps(result, indent=1) + "\n")


def read_runs():
    return [json.loads(path.read_text()) for path in sorted(RESULTS.glob("*.json"))]


def table(runs):
    def row(run):
        best = max(run["evaluations"], key=lambda e: e["accuracy"])
        last = run["evaluations"][-1]
        # The remaining epochs of a stopped run could only raise its best accuracy.
        bound = "≥ " if last["epoch"] < EPOCHS else ""
        return [METHODS[run["method"]], run["seed"], f"{last['epoch']} of {EPOCHS}", f"{bound}{best['accuracy']:.1f}",
                best["epoch"], f"{last['accuracy']:.1f}", "{:.1f} ± {:.1f}".format(*PAPER[run["method"]]),
                f"{run['cpu_seconds'] / 3600:.1f}"]

    header = ["Method", "Seed", "Epochs run", "Best accuracy", "At epoch", "Last accuracy", "Paper", "CPU hours"]
    return header, [row(run) for run in runs]


def plot(runs):
    import matplotlib.pyplot as plt

    plt.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "dpt", "font.size": 9})
    figure, ax = plt.subplots(figsize=(8, 3.6), layout="constrained")
    for run in runs:
        epochs = [e["epoch"] for e in run["evaluations"]]
        accuracies = [e["accuracy"] for e in run["evaluations"]]
        label = f"{METHODS[run['method']]}, seed {run['seed']}"
        ax.plot(epochs, accuracies, ".-", color=COLORS[run["method"]], label=label)

    for method, (mean, deviation) in PAPER.items():
        ax.axhline(mean, color=COLORS[method], linestyle="--", label=f"{METHODS[method]} in the paper")
        ax.axhspan(mean - deviation, mean + deviation, color=COLORS[method], alpha=0.1, linewidth=0)
    ax.axhline(runs[0]["majority"], color="gray", linestyle=":", label="Majority class")

    ax.set(xlabel="Epoch", ylabel="Validation accuracy, %", xlim=(0, EPOCHS))
    figure.legend(loc="outside right upper", frameon=False)
    figure.savefig(RESULTS / "accuracy.svg", metadata={"Date": None})


def render():
    runs = read_runs()
    sections.write_table("rte", *table(runs))
    plot(runs)


if __name__ == "__main__":
    if sys.argv[1:2] == ["collect"]:
        collect(*sys.argv[2:])
    else:
        render()
