#!/usr/bin/env python3
"""Generates the tables and the figure of docs/results/defaults from runs.jsonl. Needs matplotlib."""

from statistics import mean, stdev

from results import experiments
from results.experiments import lookup
import sections

TITLES = {"banking77": "Banking77", "disfl": "Disfl-QA"}


def first(metrics):
    return next(iter(metrics.values()))


def score(metrics):
    return f"{first(metrics):.1f}" if metrics else ""


def dtypes():
    return ["`--dtype`", "Test accuracy of each seed", "Mean", "Holdout loss"], [
        [f"`{dtype}`", ", ".join(score(run["test"]) for run in runs), spread([first(run["test"]) for run in runs]),
         f"{mean(map(experiments.holdout_loss, runs)):.3f}"] for dtype, runs in experiments.dtypes(lookup).items()]


def compared(setting):
    """Yields the name, rate, traffic and test accuracies of each method in a setting, "tuned" or "paper"."""
    traffic = experiments.traffic(lookup)
    for (name, rate, kind), seeds in experiments.methods(lookup).items():
        if kind == setting and any(seeds) and traffic[name]:
            yield name, rate, traffic[name], [first(run["test"]) for run in seeds if run]


def spread(scores):
    return f"{mean(scores):.1f}" + (f" ± {stdev(scores):.1f}" if len(scores) > 1 else "")


def methods():
    """Lists each method at the rate that the holdout chose."""
    traffic = ["Gradients, KB per step", "State, KB per step"]
    header = ["Method", "Parameters", *traffic, "Learning rate", "Seeds", "Test accuracy"]
    return header, [
        [name, f"{sent['parameters']:,}", f"{sent['sent_bytes'] / 1000:,.0f}", f"{sent['upload_bytes'] / 1000:,.0f}",
         rate, len(scores), spread(scores)]
        for name, rate, sent, scores in compared("tuned")]


def paper():
    """Lists the paper's methods at the paper's rate."""
    return ["Method", "Rate", "Seeds", "Test accuracy"], [
        [name, rate, len(scores), spread(scores)] for name, rate, _, scores in compared("paper")]


def best_evaluation(run):
    return next(e for e in run["evaluations"] if e["step"] == run["adapter_step"])


def minutes(run):
    return f"{run['cpu_seconds'] / 60:.1f}"


def budget():
    def row(length, run):
        best = best_evaluation(run)
        return [TITLES[run["data"]], length, f"{run['steps']:,}",
                score(best["metrics"]), f"{best['loss']:.3f}", score(run["test"]), minutes(run)]

    return ["Data", "Length", "Steps", "Validation", "Validation loss", "Test", "CPU minutes"], [
        row(length, run) for runs in experiments.budget(lookup).values()
        for length, run in zip(["Default", "Twice as long"], runs) if run]


# The paper's methods have the colors that dpt report gives them.
COLORS = dict(zip(experiments.METHODS, ["#E69F00", "#0072B2", "#CC79A7", "#882255", "#56B4E9"]))


def plot():
    import matplotlib.pyplot as plt

    plt.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "dpt", "font.size": 9})
    figure, ax = plt.subplots(figsize=(7, 3.4), layout="constrained")
    for setting in "tuned", "paper":
        for name, rate, sent, scores in compared(setting):
            ax.scatter([sent["sent_bytes"] + sent["upload_bytes"]] * len(scores), scores, edgecolors=COLORS[name],
                       facecolors=COLORS[name] if setting == "tuned" else "none", label=f"{name}, rate {rate}")
    ax.set(xscale="log", xlabel="bytes of gradients and state that one worker sends per step",
           ylabel="test accuracy of each seed")
    figure.legend(loc="outside right center", frameon=False)
    figure.savefig(experiments.RESULTS.with_name("traffic.svg"), metadata={"Date": None})


if __name__ == "__main__":
    for table in methods, paper, dtypes, budget:
        header, rows = table()
        if rows:
            sections.write_table("defaults-" + table.__name__, header, rows)
    if any(compared("tuned")):
        plot()
