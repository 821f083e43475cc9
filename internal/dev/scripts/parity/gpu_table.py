"""Writes the table of docs/results/gpu from the results file of gpu_check.py.

    python gpu_table.py report-results.json
"""

import json
import pathlib
import sys
from typing import Any

MODES = ["eager", "graph", "compiled"]


def markdown(results: dict[str, Any]) -> str:
    by_job: dict[tuple[str, str], dict[str, dict[str, Any]]] = {}
    for m in results["measurements"]:
        if "ms" in m:
            by_job.setdefault((m["shape"], m["job"]), {})[m["system"]] = m

    rows = [["Model", "Job", "dpt, ms", "GPU idle", *(f"PyTorch {mode}, ms" for mode in MODES), "Fastest ÷ dpt"]]
    rows.append(["---"] * len(rows[0]))
    for (shape, job), systems in by_job.items():
        if ours := systems.get("dpt"):
            peers = {mode: systems[mode]["ms"] for mode in MODES if mode in systems}
            ratio = f"{min(peers.values()) / ours['ms']:.2f}" if peers else "–"
            if 0 < len(peers) < len(MODES):  # A missing mode may be the fastest.
                ratio = "≤ " + ratio
            rows.append([
                shape, job, f"{ours['ms']:.1f}", "–" if ours["idle"] is None else f"{ours['idle']:.0%}",
                *(f"{peers[mode]:.1f}" if mode in peers else "–" for mode in MODES), ratio])

    caption = "Measured on {gpu}, in {dtype},\nwith {versions}. All models have random weights.".format(**results)
    return "\n".join([caption, "", *("| " + " | ".join(row) + " |" for row in rows)])


def main() -> None:
    import sections  # The bundle, which only formats the table, lacks it.

    results = json.loads(pathlib.Path(sys.argv[1]).read_text())
    if results["small"] or not results["gpu"]:
        sys.exit("these results are not those of a full check on a real GPU")
    sections.write("gpu-steps", markdown(results))


if __name__ == "__main__":
    main()
