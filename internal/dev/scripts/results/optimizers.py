#!/usr/bin/env python3
"""Generates the tables and the figure of docs/results/optimizers from runs.jsonl. Needs matplotlib."""

from statistics import mean

from results.experiments import read_lines
import sections

DIRECTORY = sections.ROOT / "docs/results/optimizers"
TASKS = ["TREC", "CB", "WiC", "RTE"]
OPTIMIZERS = ["AdamW", "AdamW, clipped at 0.01", "Sketched Shampoo"]


def runs_of(task, optimizer):
    """Returns the runs of the comparison in the order of their seeds, which end their flags."""
    runs = sorted(read_lines(DIRECTORY / "runs.jsonl"), key=lambda run: run["flags"])
    return [run for run in runs if (run["stage"], run["task"], run["optimizer"]) == ("comparison", task, optimizer)]


def final_loss(run):
    return run["evaluations"][-1]["loss"]


def cell(runs):
    return ", ".join(f"{final_loss(run):.4f}" for run in runs) or "not run"


def write_comparison():
    rows = [[task, *(cell(runs_of(task, optimizer)) for optimizer in OPTIMIZERS)] for task in TASKS]
    sections.write_table("optimizers-comparison", ["Task", *OPTIMIZERS], rows)


def write_search():
    runs = [run for run in read_lines(DIRECTORY / "runs.jsonl") if run["stage"] == "search"]
    rows = sorted([run["task"], run["prompt_scale"], run["learning_rate"], f"{final_loss(run):.4f}"] for run in runs)
    sections.write_table("optimizers-search", ["Holdout", "Scale of the initial prompt", "Rate", "Loss"], rows)


def plot_mean(ax, runs, **style):
    steps = [evaluation["step"] for evaluation in runs[0]["evaluations"]]
    losses = [[evaluation["loss"] for evaluation in run["evaluations"]] for run in runs]
    ax.plot(steps, [mean(seeds) for seeds in zip(*losses)], **style)
    for seed in losses:
        ax.scatter(steps, seed, s=8, color=style["color"])


def plot():
    import matplotlib.pyplot as plt

    plt.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "dpt", "font.size": 9})
    figure, axes = plt.subplots(1, len(TASKS), figsize=(9, 2.8), layout="constrained")
    for ax, task in zip(axes, TASKS):
        ax.set(title=task, xlabel="step")
        for index, optimizer in enumerate(OPTIMIZERS):
            if runs := runs_of(task, optimizer):
                plot_mean(ax, runs, color=f"C{index}", label=optimizer)

    axes[0].set(ylabel="validation loss")
    figure.legend(*axes[0].get_legend_handles_labels(), loc="outside lower center", ncols=3, frameon=False)
    figure.savefig(DIRECTORY / "losses.svg", metadata={"Date": None})


if __name__ == "__main__":
    write_comparison()
    write_search()
    plot()
