"""Renders the cluster benchmarks' tables in the documentation, and their plots in docs/images."""

import collections
import json
import pathlib
import statistics

import matplotlib.pyplot as plt

import sections

ROOT = pathlib.Path(__file__).resolve().parents[4]
RESULTS = ROOT / "docs/results/cluster"

METHODS = {"dpt": "DPT", "per-layer": "Per-layer DPT", "lora": "LoRA", "evaluation": "DPT, evaluation"}
NETWORKS = {"lan": "LAN", "lan-dilated": "LAN, dilated", "wan": "WAN", "wan-dilated": "WAN, dilated",
            "wan-loss": "WAN, 1% loss", "wan-nat": "WAN, all behind NAT"}
MEASURED = slice(-16, None)  # These steps of a scaling run are measured.

Cell = collections.namedtuple("Cell", "method network workers system")


def read(name):
    return [json.loads(line) for line in (RESULTS / f"{name}.jsonl").read_text().splitlines()]


def save(figure, name):
    figure.savefig(ROOT / f"docs/images/{name}.svg", metadata={"Date": None})


class Scaling:
    """Holds the runs of the scaling benchmark by cell."""

    def __init__(self):
        self.runs = collections.defaultdict(list)
        for run in read("scaling"):
            if run["method"] in METHODS:
                self.runs[Cell(*(run[field] for field in Cell._fields))].append(run)

    def times(self, cell):
        return [statistics.mean(run["steps_ms"][MEASURED]) for run in self.runs[cell]]

    def step_ms(self, cell):
        return statistics.median(self.times(cell))

    def speedup(self, cell):
        """Compares with one worker of the same system on the LAN."""
        system = "ddp" if cell.system.startswith("ddp") else "auto"
        return self.step_ms(Cell(cell.method, "lan", 1, system)) / self.step_ms(cell)

    def used_workers(self, cell):
        counts = [count for run in self.runs[cell] for count in run["used_workers"][MEASURED]]
        return f"{min(counts)} to {max(counts)}" if min(counts) < max(counts) else min(counts)

    def format_time(self, cell):
        times = self.times(cell)
        if len(times) == 1:
            return f"{times[0]:,.0f}"
        summary = f"{statistics.median(times):,.0f} ± {(max(times) - min(times)) / 2:.0f}"
        return f"{summary}, two runs" if len(times) == 2 else summary

    def format(self, cell):
        return f"{self.format_time(cell)} ({self.speedup(cell):.1f}×)" if cell in self.runs else ""

    def cells(self, **fields):
        found = [cell for cell in self.runs if all(getattr(cell, name) == value for name, value in fields.items())]
        return sorted(found, key=lambda cell: (
            list(METHODS).index(cell.method), list(NETWORKS).index(cell.network), cell.workers))


def write_scaling_table(scaling):
    def peers(cell):
        return [scaling.format(cell._replace(system=system)) for system in ("ddp", "ddp-fp16", "ddp-powersgd")]

    header = ["Method", "Network", "Workers", "dpt", "In use", "DDP", "DDP, fp16", "DDP, PowerSGD"]
    sections.write_table("scaling", header, [
        [METHODS[cell.method], NETWORKS[cell.network], cell.workers, scaling.format(cell), scaling.used_workers(cell),
         *peers(cell)]
        for cell in scaling.cells(system="auto") if cell.workers in (1, 16)])


def plot_scaling(scaling):
    methods = [method for method in METHODS if scaling.cells(method=method, workers=16)]
    figure, axes = plt.subplots(1, len(methods), figsize=(10, 2.6), sharex=True, layout="constrained")
    for ax, method in zip(axes, methods):
        cells = scaling.cells(method=method, workers=16)
        ours = [cell for cell in cells if cell.system == "auto" and cell.network.startswith("wan")]
        best_ddp = min((cell for cell in cells if cell.system.startswith("ddp") and cell.network == "wan"),
                       key=scaling.step_ms)
        labels = ["dpt" + cell.network.removeprefix("wan").replace("-", ", ") for cell in ours]
        colors = ["#0072b2"] * len(ours)
        bars = ax.barh([*labels, "DDP, best"], [scaling.speedup(cell) for cell in [*ours, best_ddp]],
                       color=[*colors, "#d55e00"])
        ax.bar_label(bars, fmt="%.1f", padding=2)
        ax.set(title=METHODS[method], xlim=(0, 16))
        ax.invert_yaxis()
    figure.supxlabel("Speedup of 16 workers over one, at 40 ms and 100/10 Mbit/s. A delay replaces T5-Base.",
                     fontsize=9)
    save(figure, "scaling")


def write_jobs():
    """Compares each whole job with one worker's, whose time is the sum of the delays if it was not run."""
    # A later run replaces an earlier one.
    jobs = {(job["task"], job["workers"]): job for job in read("job")}
    downloads = {run["workers"]: run["start_s"] for run in read("start") if run["uplink_mbit"] == 1000}

    rows = []
    for (task, workers), job in sorted(jobs.items()):
        alone = jobs.get((task, 1))
        if not alone:
            alone = {"start_s": job["start_s"], "total_s": job["start_s"] + sum(job["serial"].values())}

        uncached = ""
        if workers in downloads and 1 in downloads:
            total_s = job["total_s"] - job["start_s"] + downloads[workers]
            alone_s = alone["total_s"] - alone["start_s"] + downloads[1]
            uncached = f"{total_s:,.0f} ({alone_s / total_s:.1f}×)"
        phases = [f"{job[phase]:,.0f}" for phase in ("start_s", "steps_s", "evaluations_s")]
        rows.append([task.upper(), workers, *phases,
                     f"{job['total_s']:,.0f} ({alone['total_s'] / job['total_s']:.1f}×)", uncached])
    header = ["Task", "Workers", "Start", "Steps", "Evaluations", "Whole job", "Without a cached model"]
    sections.write_table("jobs", header, rows)


def write_calibration():
    rows = []
    for fit in read("calibration"):
        if not fit["passes"]:  # These costs are estimated.
            continue
        errors = [abs((fit["pass_ms"] + tokens * fit["token_ms"]) / ms - 1) for tokens, ms in fit["passes"]]
        rows.append([METHODS[fit["method"]], f"{fit['pass_ms']:.0f}", f"{fit['token_ms']:.2f}", len(errors),
                     f"{statistics.median(errors):.0%}"])
    sections.write_table("calibration", ["Method", "Per pass, ms", "Per token, ms", "Passes", "Median error"], rows)


plt.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "dpt", "axes.spines.top": False,
                     "axes.spines.right": False, "axes.grid": True, "grid.alpha": 0.25, "axes.titlesize": 11})

if __name__ == "__main__":
    write_jobs()
    results = Scaling()
    write_scaling_table(results)
    plot_scaling(results)
    write_calibration()
