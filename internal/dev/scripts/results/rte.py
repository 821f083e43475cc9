"""Generates the table and the figure of docs/results/rte, which repeats the paper's experiment on RTE.

    rte.py                                 Update the table and the figure. Needs matplotlib.
    rte.py collect RUN COMMIT CPU_SECONDS  Record a run directory, which may be unfinished.

A run takes many hours, and may be resumed several times. CPU_SECONDS is the sum over all of its processes.
The record of an unfinished run includes its newest snapshot, so that another machine can resume it.
"""

import hashlib
import json
import re
import shutil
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
CASTAGNOLI = 0x82F63B78
SAMPLES = re.compile(rb'"samples":\[.*?"}]')


def read_lines(path):
    return [json.loads(line) for line in path.read_text().splitlines()]


def state_digests(steps, result_path):
    """Returns the state digests by step.

    A run that resumed from a snapshot has no metrics for the earlier steps, so their recorded digests are kept.
    """
    recorded = json.loads(result_path.read_text())["state_digests"] if result_path.exists() else {}
    earlier = {int(step): digest for step, digest in recorded.items() if int(step) < steps[0]["step"]}
    logged = {step["step"]: step["state_digest"] for step in steps if step["step"] % DIGEST_INTERVAL == 0}
    return earlier | logged


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (CASTAGNOLI if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def without_samples(snapshot):
    """Returns a snapshot without the validation rows that its best evaluation quotes, because they are not ours.

    Spaces replace the rows, so only the two checksums change. snapshots.go and encoding.go in coordinator/internal
    describe the format.
    """
    metadata_size = int.from_bytes(snapshot[8:12], "little")
    checksum_at = 12 + metadata_size + 1
    header = snapshot[:checksum_at]
    message = snapshot[checksum_at + 4:-hashlib.sha256().digest_size]
    message = SAMPLES.sub(lambda match: b'"samples":[]'.ljust(len(match[0])), message)
    content = header + crc32c(message).to_bytes(4, "little") + message
    return content + hashlib.sha256(content).digest()


def save_state(source, destination):
    """Saves the least that dpt needs from a state directory: the format and the newest snapshot.

    A run writes its first snapshot after about 256 steps. Until then, the destination is left as it is.
    """
    newest = max(source.glob("snapshots/*.snapshot"), key=lambda path: path.stat().st_mtime, default=None)
    if newest is None:
        return
    snapshot = without_samples(newest.read_bytes())

    shutil.rmtree(destination, ignore_errors=True)
    (destination / "snapshots").mkdir(parents=True)
    (destination / "snapshots" / newest.name).write_bytes(snapshot)
    shutil.copy(source / "format", destination)


def collect(run, commit, cpu_seconds):
    job = json.loads(Path(run, "job.json").read_text())
    settings = job["settings"]
    steps = read_lines(Path(run, "metrics.jsonl"))
    result_path = RESULTS / "{method}-{seed}.json".format(**settings)
    result = {
        "method": settings["method"],
        "seed": settings["seed"],
        "command": COMMAND.format(**settings),
        "commit": commit,
        "cpu_seconds": round(float(cpu_seconds)),
        "steps": steps[-1]["step"],
        "majority": job["majority"]["accuracy"],
        "state_digests": state_digests(steps, result_path),
        "evaluations": [
            {"epoch": e["step"] // settings["steps_per_epoch"], "accuracy": e["metrics"]["accuracy"], "loss": e["loss"]}
            for e in read_lines(Path(run, "eval.jsonl"))],
    }
    result_path.write_text(json.dumps(result, indent=1) + "\n")

    saved_state = result_path.with_suffix(".state")
    if job["finished"]:
        shutil.rmtree(saved_state, ignore_errors=True)
    else:
        save_state(Path(run, "state"), saved_state)


def table(runs):
    def row(run):
        best = max(run["evaluations"], key=lambda e: e["accuracy"])
        last = run["evaluations"][-1]
        return [METHODS[run["method"]], run["seed"], f"{last['epoch']} of {EPOCHS}", f"{best['accuracy']:.1f}",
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
    runs = [json.loads(path.read_text()) for path in sorted(RESULTS.glob("*.json"))]
    sections.write_table("rte", *table(runs))
    plot(runs)


if __name__ == "__main__":
    if sys.argv[1:2] == ["collect"]:
        collect(*sys.argv[2:])
    else:
        render()
