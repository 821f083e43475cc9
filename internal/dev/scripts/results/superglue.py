"""Generates the SuperGLUE tables and figures of docs/results from result files.

    superglue.py                                  Update the tables and the figures. Needs matplotlib.
    superglue.py collect RUN NAME FLAGS...        Record a run. run_superglue.sh calls this.
    superglue.py collect-sweep RUN NAME FLAGS...  Record a few-shot sweep. run_sweep.sh calls this.

A run is named SYSTEM-TASK-SEED. docs/results/superglue/runs.jsonl shows the systems. The
runs of the default recipe are those of experiments.py, except for the whole job on BoolQ.
"""

import fnmatch
import json
import sys
from pathlib import Path
from statistics import mean, stdev

from results import experiments, store
import sections

ROOT = Path(__file__).resolve().parents[4]
RESULTS = ROOT / "docs/results/superglue"
SWEEPS = ROOT / "docs/results/few-shot"

TASKS = dict(wsc="WSC", wic="WiC", boolq="BoolQ", cb="CB", copa="COPA", multirc="MultiRC", rte="RTE")
# These are the T5-Small rows of Table 1 in Xiao et al. (2023), and DPT's scores on the larger models.
PAPER = {
    "ft": [67.94, 68.18, 77.06, 89.28, 59.00, 66.98, 72.56],
    "respt": [63.14, 60.96, 73.35, 72.02, 56.66, 65.12, 67.02],
    "pt": [63.14, 59.29, 66.78, 74.99, 58.33, 64.89, 59.92],
    "dpt": [63.78, 64.31, 71.74, 79.16, 58.00, 64.89, 70.51],
}
# These are the steps of the paper's 100 epochs, with batches of 16.
PAPER_STEPS = [1_700, 34_000, 59_000, 1_600, 2_500, 170_300, 15_600]
PAPER_BASE = {"wsc": 67.30, "copa": 56.66, "cb": 78.56}
PAPER_LARGE = {"wsc": 79.16, "copa": 62.33, "cb": 88.09}


def collect(run, name, *flags):
    job = json.loads(Path(run, "job.json").read_text())
    evaluations = [json.loads(line) for line in Path(run, "eval.jsonl").open()]
    result = {
        "flags": " ".join(flags),
        "cpu_seconds": round(sum(map(float, Path(run + ".time").read_text().split()))),
        **{key: job["settings"][key] for key in ("task", "seed", "steps", "steps_per_epoch")},
        **{key: job.get(key) for key in ("state_digest", "majority", "untuned")},
        "evaluations": [{k: e[k] for k in ("step", "examples", "loss", "metrics", "probe") if k in e}
                        for e in evaluations],
    }
    store.append(RESULTS, name, result)


def collect_sweep(sweep, name, *flags):
    """Records a sweep without its paths, which are local, and without its predictions, which quote the data."""
    def summary(run):
        keys = "task", "method", "prompt_length", "bottleneck", "shots", "seed", "lr", "trainable_parameters"
        return {
            **{key: run["settings"][key] for key in keys if run["settings"][key]},
            **{key: run[key] for key in ("key", "metrics", "seconds", "state_digest")},
            "evaluations": [{key: e[key] for key in ("step", "score", "loss")} for e in run["evaluations"]],
        }

    runs = experiments.read_lines(Path(sweep, "results.jsonl"))
    store.append(SWEEPS, name, {"flags": " ".join(flags), "runs": list(map(summary, runs))})


def load(pattern):
    """Returns the runs whose names match a shell pattern."""
    return [run for name, run in store.read(RESULTS).items() if fnmatch.fnmatchcase(name, pattern)]


def defaults(experiment):
    """Returns the finished runs of an experiment on SuperGLUE by task."""
    runs = filter(None, experiment(experiments.lookup))
    return {run["flags"].split("--task ")[1].split()[0]: run for run in runs}


def first(metrics):
    return next(iter(metrics.values()))


def curve(run):
    return [first(e["metrics"]) for e in run["evaluations"]]


def majority(run):
    return first(run["majority"])


def whole(run):
    """Returns the evaluations on the whole split, as opposed to a sample of it."""
    size = max(e.get("examples", 0) for e in run["evaluations"])
    return [e for e in run["evaluations"] if e.get("examples", 0) == size]


def untuned(run):
    """Returns the baseline on the whole split. A run scores only a sample of a large split."""
    for task, metrics in store.read(RESULTS)["untuned"]["tasks"].items():
        if f"--task {task}" in run["flags"]:
            return first(metrics)
    return first(run["untuned"])


def best(run):
    return max(first(e["metrics"]) for e in whole(run))


def final(run):
    """Returns the score of the last step, or None if that was evaluated only on a sample."""
    return curve(run)[-1] if run["evaluations"][-1] in whole(run) else None


def minutes(run):
    return run["cpu_seconds"] / 60


def average(system, task, value):
    return mean(map(value, load(f"{system}-{task}-*")))


def cells(values):
    return ["not run" if v is None else f"{v:.1f}" for v in values]


def task_row(name, values):
    without_cb = [value for task, value in zip(TASKS, values) if task != "cb"]
    return [name, *cells([*values, mean(values), mean(without_cb)])]


def boolq_run():
    """Returns the default job on BoolQ, which ran on a cluster instead of in experiments.py."""
    return store.read(RESULTS)["default-boolq-42"]


def input_prompt_runs():
    """Returns the runs of the standard recipe's input prompt on T5-Small by task."""
    return {**defaults(experiments.small), "boolq": boolq_run()}


def standard_runs():
    """Returns the runs of the standard recipe on T5-Small by method and task, with one for each seed."""
    return {
        "DPT": {task: [run] for task, run in input_prompt_runs().items()},
        "Per-layer DPT": experiments.per_layer(experiments.lookup),
    }


def task_means(runs, value):
    """Returns the mean of a value over the seeds, for each task."""
    return [mean(map(value, runs[task])) for task in TASKS]


def scores():
    """Shows the standard recipe on T5-Small."""
    methods = standard_runs()
    return ["T5-Small", *TASKS.values(), "Mean", "Without CB"], [
        task_row("Majority class", task_means(methods["DPT"], majority)),
        task_row("Untuned model", task_means(methods["DPT"], untuned)),
        task_row("Paper: prompt tuning", PAPER["pt"]),
        task_row("Paper: residual prompt tuning", PAPER["respt"]),
        task_row("Paper: DPT", PAPER["dpt"]),
        task_row("Paper: fine-tuning", PAPER["ft"]),
        *(task_row(f"{method}, {step} step", task_means(runs, value))
          for method, runs in methods.items() for step, value in (("best", best), ("last", final))),
    ]


def costs():
    """Shows what one seed of each task in scores takes."""
    def row(name, values):
        return [name, *(f"{value:,.0f}" for value in [*values, sum(values)])]

    methods = standard_runs()
    return ["T5-Small", *TASKS.values(), "Total"], [
        row("Paper: steps", PAPER_STEPS),
        *(row(f"{method}, steps", task_means(runs, lambda run: run["steps"])) for method, runs in methods.items()),
        *(row(f"{method}, CPU minutes", task_means(runs, minutes)) for method, runs in methods.items()),
    ]


def paper_recipe():
    """Shows the paper's recipe on T5-Small."""
    def row(system, method, task):
        published = dict(zip(TASKS, PAPER[method]))[task]
        ours = [average(system, task, value) for value in (best, final, minutes)]
        name = "DPT" if method == "dpt" else METHODS[method]
        return [TASKS[task], name, len(load(f"{system}-{task}-*")), *cells([published, *ours])]

    return ["Task", "Method", "Seeds", "Paper", "Best", "Last", "CPU minutes"], [
        *(row("paper", "dpt", task) for task in ("wsc", "copa", "cb")), row("paper-pt", "pt", "cb")]


def larger_model(name, experiment, paper):
    """Shows the default recipe on the tasks that have a score in paper."""
    return [name, "Majority", "Untuned", "Paper: DPT", "Best step", "Last step", "Steps", "CPU minutes"], [
        [TASKS[task], *cells([majority(run), untuned(run), paper[task], best(run), final(run)]), run["steps"],
         *cells([minutes(run)])]
        for task, run in defaults(experiment).items() if task in paper]


def base():
    return larger_model("T5-Base", experiments.base, PAPER_BASE)


def large():
    return larger_model("T5-Large", experiments.large, PAPER_LARGE)


METHODS = dict(dpt="DPT, rank 2", pt="Prompt tuning")


def sweep_runs():
    return [run for sweep in store.read(SWEEPS).values() for run in sweep.get("runs", [])]


def few_shot_setting(run):
    return run["prompt_length"], run["method"], run["lr"]


def few_shot():
    """Compares the prompts by the number of training examples. dpt eval wrote the untuned scores."""
    runs = [r for r in sweep_runs() if "shots" in r]
    complete = {few_shot_setting(r) for r in runs if r["shots"] != 16}
    runs = [r for r in runs if few_shot_setting(r) in complete]
    columns = [(task, shots) for task in ("cb", "rte") for shots in (8, 16, 32)]

    def cell(*key):
        seeds = [first(r["metrics"]) for r in runs if (r["method"], r["lr"], r["task"], r["shots"]) == key]
        return f"{mean(seeds):.1f} ± {stdev(seeds):.1f}" if seeds else "not run"

    baselines = [store.read(SWEEPS)[f"untuned-{task}"]["accuracy"] for task, _ in columns]
    return ["T5-Base", "Rate", *(f"{TASKS[task]}, {shots}" for task, shots in columns)], [
        ["Untuned model", "", *cells(baselines)],
        *([METHODS[method], f"{lr:g}", *(cell(method, lr, *column) for column in columns)]
          for method, lr in sorted({(r["method"], r["lr"]) for r in runs}))]


def plot():
    import matplotlib.pyplot as plt

    plt.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "dpt", "font.size": 9})
    published = dict(zip(TASKS, PAPER["dpt"]))
    panels = [(f"{TASKS[task]}, default", [run], published[task], [])
              for task, run in input_prompt_runs().items()]
    panels += [
        (f"{title}, {name}", results, paper[task], load(f"dropout/{system}-{task}-*"))
        for system, name, paper in (
            ("paper", "paper recipe", published),
            ("shots", "paper recipe, 32 examples", published),
            ("paper-pt", "paper recipe, prompt tuning", dict(zip(TASKS, PAPER["pt"]))),
        )
        for task, title in TASKS.items()
        if (results := load(f"{system}-{task}-*"))
    ]
    rows = (len(panels) + len(load("rank-*")) + 3) // 4
    figure, axes = plt.subplots(rows, 4, figsize=(11, 2.5 * rows), layout="constrained")
    axes, legend = list(axes.flat), {}
    for title, results, paper, with_dropout in panels:
        ax = axes.pop(0)
        for label, color, group in (("ours", "#0072B2", results), ("with dropout", "#E69F00", with_dropout)):
            for r in group:
                steps = [e["step"] for e in r["evaluations"]]
                ax.plot(steps, curve(r), "o-" if len(steps) < 20 else "-", color=color, label=label)
        ax.axhline(paper, color="#D55E00", label="paper")
        ax.axhline(untuned(results[0]), color="black", linestyle="--", label="untuned")
        ax.axhline(majority(results[0]), color="gray", linestyle=":", label="majority")
        ax.set(title=title, xlabel="step", ylabel="validation score", xlim=(0, None))
        legend |= {label: handle for handle, label in zip(*ax.get_legend_handles_labels())}
    figure.legend(legend.values(), legend.keys(), loc="outside upper center", ncols=5, frameon=False)
    for r in load("rank-*"):
        ax = axes.pop(0)
        for sign, color in (("positive", "#009E73"), ("negative", "#CC79A7")):
            ax.plot(*zip(*((e["step"], e["probe"][sign]) for e in r["evaluations"])), "o-", color=color, label=sign)
        ax.set(title="CB, rank probe", xlabel="step", ylabel="diagonal entries of Σ")
        ax.legend(frameon=False)
    for ax in axes:
        ax.remove()
    figure.savefig(RESULTS / "curves.svg", metadata={"Date": None})


def render():
    for table in scores, costs, paper_recipe, few_shot, base, large:
        sections.write_table(table.__name__, *table())
    plot()


if __name__ == "__main__":
    if sys.argv[1:]:
        {"collect": collect, "collect-sweep": collect_sweep}[sys.argv[1]](*sys.argv[2:])
    else:
        render()
