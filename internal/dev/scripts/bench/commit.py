"""Benchmarks per-step commits and the leader's cost with many workers, and updates
docs/results/speed.md.

    python commit.py [--steps 300] [--go go]

Run it on an idle machine, with TMPDIR on the disk to be measured.
"""

import argparse
import datetime
import re
import subprocess

import sections


def main():
    p = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    p.add_argument("--steps", type=int, default=300, help="number of 300 ms steps")
    p.add_argument("--go", default="go")
    args = p.parse_args()
    commit = bench(args.go, "^BenchmarkStepsWithCommit$", args.steps)["BenchmarkStepsWithCommit"]
    workers = bench(args.go, "^BenchmarkWorkers$", 50)
    lines = [
        "## The coordinator", "", f"{datetime.date.today()}, {sections.cpu()}. Command:", "",
        f"    python internal/dev/scripts/bench/commit.py --steps {args.steps}", "",
        f"**Commits.** {args.steps} steps with a simulated gradient time of 300 ms, each committed with",
        "T5-Large's trainer state (135 KB) by 3 replicas in one process, over loopback and on one disk,",
        "with `--commit-window 1` and 4 workers. Overhead is the time in which no gradient is computed.", "",
        "| step overhead | commit, p50 | commit, p99 |", "|---|---|---|",
        f"| {commit['overhead-%']:.2f}% | {commit['p50-ms']:.1f} ms | {commit['p99-ms']:.1f} ms |", "",
        "**Many workers.** This is the leader's CPU time per step, excluding the network, with one example",
        "of about 100 tokens per worker. Plans are encoded concurrently and are listed separately.", "",
        "| workers | step | encoding | heap |", "|---|---|---|---|",
    ]
    for name, m in workers.items():
        lines.append(f"| {name.split('/')[1]} | {m['cpu-ms']:.1f} ms | {m['wire-ms']:.1f} ms | {m['heap-MB']:.0f} MB |")
    text = "\n".join(lines)
    sections.write("coordinator", text)
    print(text)


def bench(go, pattern, times):
    """Returns the metrics of the matching benchmarks, by name and unit."""
    out = subprocess.check_output([go, "test", "-run", "^$", "-bench", pattern, "-benchtime", f"{times}x", "-timeout",
                                   "60m", "./coordinator/internal/leader"], cwd=sections.ROOT, text=True)
    rows = [line.split(None, 2) for line in out.splitlines() if line.startswith("Benchmark")]
    return {re.sub(r"-\d+$", "", name): {unit: float(v) for v, unit in re.findall(r"([0-9.e+-]+) (\S+)", values)}
            for name, _, values in rows}


if __name__ == "__main__":
    main()
