"""Renders the cluster benchmarks' tables in BENCHMARKS.md and their plots in docs/images."""

import json
import pathlib
import statistics

import matplotlib.pyplot as plt

import sections

ROOT = pathlib.Path(__file__).resolve().parents[2]
RESULTS = ROOT / "docs/results/cluster"

SCALING = {
    "doubling": ("dpt, doubling (default)", {"color": "#0072b2", "marker": "o"}),
    "ring": ("dpt, ring", {"color": "#009e73", "marker": "s"}),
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
    def key(r):
        return r.get("system", "simulation"), r["compute_ms"], r["rtt_ms"], r["workers"]

    def efficiency(step, system, compute):
        # One worker does no all-reduce, so its fastest run is the baseline for every network.
        baseline = ("doubling" if system == "ring" else system, compute, 1)
        return 100 * min(t for (s, c, _, n), t in times.items() if (s, c, n) == baseline) / step

    def cell(step, system, compute):
        return f"{step:,.0f} ({efficiency(step, system, compute):.0f}%)" if step else "not run"

    runs = [r | {"step_ms": statistics.mean(r["steps_ms"])} for r in read("scaling")]
    standard = {key(r): r for r in runs if (r["mtu"], r["tcp"], r["idle_restart"]) == (9000, "cubic", 1)}
    times = {key(r): r["step_ms"] for r in [*standard.values(), *read("simulation")]}
    sections.write_table("scaling", ["Delay, ms", "RTT, ms", "Workers", "Doubling", "Ring", "DDP", "Simulated", "CPU, ms"], [
        [c, f"{rtt:g}", n, *(cell(times.get((s, c, rtt, n)), s, c) for s in SCALING), r["cpu_ms"]]
        for (system, c, rtt, n), r in sorted(standard.items()) if system == "doubling"])
    sections.write_table("tcp", ["MTU", "`tcp_slow_start_after_idle`", "Step, ms"], [
        [r["mtu"], r["idle_restart"], cell(r["step_ms"], "doubling", 1000)]
        for r in runs if key(r) == ("doubling", 1000, 80, 16)])

    figure, axes = plt.subplots(1, 2, figsize=(9, 3.7), sharey=True, layout="constrained")
    panels = [(75, 0.2, "75 ms steps, LAN (limited by the two cores)"), (1000, 80, "1 s steps, 80 ms round trip")]
    for ax, (compute, rtt, title) in zip(axes, panels):
        for system, (label, style) in SCALING.items():
            points = sorted((k[3], efficiency(t, system, compute))
                            for k, t in times.items() if k[:3] == (system, compute, rtt))
            ax.plot(*zip(*points), label=label, **style)
        ax.set_xscale("log", base=2)
        ax.xaxis.set_major_formatter("{x:g}")
        ax.set(title=title, xlabel="Workers", ylim=(0, 105))
    axes[0].set_ylabel("Weak-scaling efficiency, %")
    axes[0].legend(frameon=False, loc="lower left")
    figure.supxlabel("A fixed delay replaces the T5 pass. All processes share two cores. Emulated network, MTU 9000.",
                     fontsize=9)
    save(figure, "scaling")


def preemption():
    runs = {(r["system"], bool(r["kills"])): r for r in read("preemption")}
    figure, ax = plt.subplots(figsize=(7, 3), layout="constrained")
    rows = []
    for system, (label, color) in PREEMPTION.items():
        if (system, True) not in runs:
            continue
        baseline, killed = runs[system, False], runs[system, True]
        before, after = baseline["times"][-1], killed["times"][-1]
        rows.append([label, f"{before:.1f}", f"{after:.1f}", f"{(after - before) / len(killed['kills']):.1f}",
                     f"{before / after:.1%}", "yes" if baseline["digest"] == killed["digest"] else "no"])
        ax.plot(killed["times"], [a - b for a, b in zip(killed["times"], baseline["times"])], label=label, color=color)
    ax.vlines(runs["dpt", True]["kills"], 0, 1, transform=ax.get_xaxis_transform(), colors="#777777",
              linestyles=":", label="Worker killed")
    ax.set(xlabel="Time, s", ylabel="Cumulative time lost, s")
    ax.legend(loc="upper left", framealpha=1)
    save(figure, "preemption")
    sections.write_table("preemption",
                ["System", "Undisturbed, s", "With kills, s", "Lost per kill, s", "Goodput", "Identical result"], rows)


plt.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "dpt", "axes.spines.top": False,
                     "axes.spines.right": False, "axes.grid": True, "grid.alpha": 0.25, "axes.titlesize": 11})

if __name__ == "__main__":
    scaling()
    preemption()
