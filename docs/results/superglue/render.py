"""Generate the SuperGLUE tables and figures of docs/results.md from the result files.

    render.py                           Update docs/results.md and the figures. Needs matplotlib.
    render.py collect RUN OUT FLAGS...  Summarize a run directory. run.sh calls this.
"""

import json
import re
import sys
from pathlib import Path
from statistics import mean

HERE = Path(__file__).parent
TASKS = dict(wsc="WSC", wic="WiC", boolq="BoolQ", cb="CB", copa="COPA", multirc="MultiRC", rte="RTE")
# These are the T5-Small rows of Table 1 in Xiao et al. (2023).
PAPER = {
    "pt": [63.14, 59.29, 66.78, 74.99, 58.33, 64.89, 59.92],
    "dpt": [63.78, 64.31, 71.74, 79.16, 58.00, 64.89, 70.51],
}


def collect(run, out, *flags):
    job = json.loads(Path(run, "job.json").read_text())
    evaluations = [json.loads(line) for line in Path(run, "eval.jsonl").open()]
    result = {
        "flags": " ".join(flags),
        "cpu_seconds": round(sum(map(float, Path(run + ".time").read_text().split()))),
        **{key: job["settings"][key] for key in ("task", "seed", "steps", "steps_per_epoch")},
        **{key: job.get(key) for key in ("state_digest", "majority", "untuned")},
        "evaluations": [{k: e[k] for k in ("step", "loss", "metrics", "probe") if k in e} for e in evaluations],
    }
    Path(out).write_text(json.dumps(result) + "\n")


def load(pattern):
    return [json.loads(path.read_text()) for path in sorted(HERE.glob(pattern + ".json"))]


def first(metrics):
    return next(iter(metrics.values()))


def curve(run):
    return [first(e["metrics"]) for e in run["evaluations"]]


def table(head, rows):
    return "".join("| " + " | ".join(map(str, row)) + " |\n" for row in [head, ["---"] * len(head), *rows])


def scores():
    def row(name, values):
        values = [*values, None if None in values else mean(values)]
        return [name, *("not run" if v is None else f"{v:.1f}" for v in values)]

    def ours(prefix, value):
        return [mean(map(value, runs)) if (runs := load(f"{prefix}-{task}-*")) else None for task in TASKS]

    return table(["T5-Small", *TASKS.values(), "Mean"], [
        row("Majority class", ours("fast", lambda r: first(r["majority"]))),
        row("Untuned model", ours("fast", lambda r: first(r["untuned"]))),
        row("Paper: prompt tuning", PAPER["pt"]),
        row("Paper: DPT", PAPER["dpt"]),
        row("Ours: `paper`, prompt tuning", ours("paper-pt", lambda r: max(curve(r)))),
        row("Ours: `paper`, DPT", ours("paper", lambda r: max(curve(r)))),
        row("Ours: `fast`, best", ours("fast", lambda r: max(curve(r)))),
        row("Ours: `fast`, final", ours("fast", lambda r: curve(r)[-1])),
        ["Seeds of `fast`", *(len(load(f"fast-{task}-*")) for task in TASKS), ""],
    ])


def runs():
    return table(["Flags", "Untuned", "Best", "Final", "Steps", "Share of the paper's steps", "CPU minutes"], [
        [f"`{r['flags']}`", f"{first(r['untuned']):.1f}", f"{max(curve(r)):.1f}", f"{curve(r)[-1]:.1f}", r["steps"],
         f"{r['steps'] / r['steps_per_epoch']:.2g}%", f"{r['cpu_seconds'] / 60:.1f}"]
        for r in load("*")
    ])


def held_out():
    return table(["Flags", "Held-out accuracy", "Held-out loss", "CPU minutes"], [
        [f"`{r['flags']}`", f"{curve(r)[-1]:.1f}", f"{r['evaluations'][-1]['loss']:.4f}",
         f"{r['cpu_seconds'] / 60:.1f}"]
        for r in load("search/*")
    ])


def plot():
    import matplotlib.pyplot as plt

    plt.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "dpt", "font.size": 9})
    figure, axes = plt.subplots(2, 4, figsize=(11, 5), layout="constrained")
    axes = list(axes.flat)
    for (task, title), paper in zip(TASKS.items(), PAPER["dpt"]):
        if not (results := load(f"fast-{task}-*")):
            continue
        ax = axes.pop(0)
        for r in results:
            ax.plot([e["step"] for e in r["evaluations"]], curve(r), "o-", color="#0072B2", label="fast")
        ax.axhline(paper, color="#D55E00", label="paper")
        ax.axhline(first(r["untuned"]), color="black", linestyle="--", label="untuned")
        ax.axhline(first(r["majority"]), color="gray", linestyle=":", label="majority")
        ax.set(title=title, xlabel="step", ylabel="validation score", xlim=(0, None))
    legend = {label: handle for handle, label in zip(*ax.get_legend_handles_labels())}
    figure.legend(legend.values(), legend.keys(), loc="outside upper center", ncols=4, frameon=False)
    for r in load("rank-*"):
        ax = axes.pop(0)
        ax.plot(*zip(*((e["step"], e["probe"]["rank"]) for e in r["evaluations"])), "o-", color="#009E73")
        ax.set(title="Rank probe on CB", xlabel="step", ylabel="rank of the prompt")
    for ax in axes:
        ax.remove()
    figure.savefig(HERE / "curves.svg", metadata={"Date": None})


def render():
    page = HERE.parents[1] / "results.md"
    text = page.read_text()
    for section in (scores, runs, held_out):
        marker = f"<!-- generated: {section.__name__} -->\n"
        text = re.sub(f"(?s){marker}.*?<!-- end -->", lambda _: f"{marker}{section()}<!-- end -->", text)
    page.write_text(text)
    plot()


if __name__ == "__main__":
    collect(*sys.argv[2:]) if sys.argv[1:2] == ["collect"] else render()
