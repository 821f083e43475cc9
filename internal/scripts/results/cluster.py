"""Renders the cluster benchmarks' tables in BENCHMARKS.md and their plots in docs/images."""

import collections
import json
import pathlib
import statistics
import sys

import matplotlib.pyplot as plt

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
import sections

ROOT = pathlib.Path(__file__).resolve().parents[3]
RESULTS = ROOT / "docs/results/cluster"

SCALING = {
    "auto": ("dpt", {"color": "#0072b2", "marker": "o"}),
    "ddp": ("PyTorch DDP, Gloo", {"color": "#d55e00", "marker": "^"}),
    "simulation": ("dpt, simulated (no CPU cost)", {"color": "#777777", "linestyle": "--"}),
}
PREEMPTION = {
    "dpt": ("dpt", "#0072b2"),
    "torchrun-fork": ("torchrun, forked ranks", "#d55e00"),
    "torchrun": ("torchrun", "#cc79a7"),
}


def read(name):
    return [json.loads(line) for line in (RESULTS / f"{name}.jsonl").read_text().splitlines()]


def save(figure, name):
    figure.savefig(ROOT / f"docs/images/{name}.svg", metadata={"Date": None})


def scaling():
    runs = collections.defaultdict(list)
    for r in read("scaling") + read("simulation"):
        network = "NAT" if r.get("nat") else f"{r['loss']:.0%} loss" if r.get("loss") else ""
        runs[r.get("system", "simulation"), r["compute_ms"], r["rtt_ms"], r["workers"], network].append(r)
    times = {k: [r.get("step_ms") or statistics.mean(r["steps_ms"]) for r in rs] for k, rs in runs.items()}

    def efficiency(key):
        # One worker does no all-reduce, so it is the baseline for every network and algorithm.
        baseline = key[0] if key[0] in SCALING else "auto", key[1], 1
        alone = min(statistics.median(t) for (s, c, _, n, _), t in times.items() if (s, c, n) == baseline)
        return 100 * alone / statistics.median(times[key])

    def cell(*key):
        t = times.get(key)
        if not t:
            return "not run"
        return f"{statistics.median(t):,.0f} ± {(max(t) - min(t)) / 2:.0f} ({efficiency(key):.0f}%)"

    def cpu(*key):
        return f"{statistics.median(r['cpu_ms'] for r in runs[key]):.0f}" if key in runs else "not run"

    settings = sorted(k[1:] for k in times if k[0] == "auto")
    sections.write_table("wan", ["Workers", "Network", "dpt", "DDP"], [
        [s[2], s[3], cell("auto", *s), cell("ddp", *s)] for s in settings if s[1] == 80])
    sections.write_table("lan", ["Workers", "dpt", "DDP", "CPU ms, dpt", "CPU ms, DDP"], [
        [s[2], cell("auto", *s), cell("ddp", *s), cpu("auto", *s), cpu("ddp", *s)] for s in settings if s[1] < 1])
    sections.write_table("algorithms", ["Workers", "RTT, ms", "Direct", "Doubling"], [
        [s[2], f"{s[1]:g}", cell("direct" if ("direct", *s) in times else "auto", *s), cell("doubling", *s)]
        for s in sorted(k[1:] for k in times if k[0] == "doubling")])
    steps = collections.defaultdict(list)
    for r in read("speedup"):
        steps[r["jobs"], r["workers"]].append(statistics.mean(r["steps_ms"]))
    sections.write_table("speedup", ["Jobs", "Workers per job", "Step of each run, ms", "Relative throughput"], [
        [jobs, workers, ", ".join(f"{x:.0f}" for x in sorted(t)),
         f"{jobs * statistics.median(steps[1, 1]) / statistics.median(t):.2f}"]
        for (jobs, workers), t in sorted(steps.items())])

    figure, axes = plt.subplots(1, 2, figsize=(9, 3.7), sharey=True, layout="constrained")
    panels = [(75, 0.2, "75 ms steps, LAN (limited by the two cores)"), (1000, 80, "1 s steps, 80 ms round trip")]
    for ax, (compute, rtt, title) in zip(axes, panels):
        for system, (label, style) in SCALING.items():
            points = sorted((k[3], efficiency(k)) for k in times
                            if k[:3] == (system, compute, rtt) and k[3] <= 16 and not k[4])
            ax.plot(*zip(*points), label=label, **style)
        ax.set_xscale("log", base=2)
        ax.xaxis.set_major_formatter("{x:g}")
        ax.set(title=title, xlabel="Workers", ylim=(0, 105))
    axes[0].set_ylabel("Weak-scaling efficiency, %")
    axes[0].legend(frameon=False, loc="lower left")
    figure.supxlabel("A fixed delay replaces the T5 pass. All processes share two cores. Emulated network, MTU 1500.",
                     fontsize=9)
    save(figure, "scaling")


def preemption():
    rounds = collections.defaultdict(list)
    for r in read("preemption"):
        rounds[r["system"], bool(r["kills"])].append(r)
    runs = {key: sorted(rs, key=lambda r: r["times"][-1])[len(rs) // 2] for key, rs in rounds.items()}
    figure, ax = plt.subplots(figsize=(7, 3), layout="constrained")
    rows = []
    for system, (label, color) in PREEMPTION.items():
        if (system, True) not in runs:
            continue
        baseline, killed = runs[system, False], runs[system, True]
        before, after = baseline["times"][-1], killed["times"][-1]
        both = rounds[system, False], rounds[system, True]
        rows.append([label, *(", ".join(f"{r['times'][-1]:.1f}" for r in rs) for rs in both),
                     f"{(after - before) / len(killed['kills']):.1f}", f"{before / after:.1%}",
                     "yes" if len({r["digest"] for rs in both for r in rs}) == 1 else "no"])
        ax.plot(killed["times"], [a - b for a, b in zip(killed["times"], baseline["times"])], label=label, color=color)
    ax.vlines(runs["dpt", True]["kills"], 0, 1, transform=ax.get_xaxis_transform(), colors="#777777",
              linestyles=":", label="Worker killed")
    ax.set(xlabel="Time, s", ylabel="Cumulative time lost, s")
    ax.legend(loc="upper left", framealpha=1)
    save(figure, "preemption")
    header = ["System", "Undisturbed, s", "With kills, s", "Lost per kill, s", "Goodput", "Identical result"]
    sections.write_table("preemption", header, rows)


plt.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "dpt", "axes.spines.top": False,
                     "axes.spines.right": False, "axes.grid": True, "grid.alpha": 0.25, "axes.titlesize": 11})

if __name__ == "__main__":
    scaling()
    preemption()
