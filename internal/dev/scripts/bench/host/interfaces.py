"""Measures the host's work for searches, dpt serve and dpt sweep, with the driver of run.py. It needs no GPU.

    python interfaces.py DATA_DIR [GROUP ...] [--baseline COMMIT]

Run "make cuda" first, and use an idle machine. With all groups, this updates docs/results/gpu. The figures of
a baseline are only printed.
"""

import json
import pathlib
import shutil
from collections.abc import Iterator

import sections
from bench.breadth import measure
from bench.host import run

ROWS, TOKENS = 256, 4
SEARCHES = {
    "Greedy": "",
    "`--no-repeat-ngram-size 3`": "--no-repeat-ngram-size=3",
    "`--repetition-penalty 1.2`": "--repetition-penalty=1.2",
    "`--num-beams 4`": "--num-beams=4",
    "`--do-sample`": "--do-sample",
    "`--do-sample --top-k 0 --top-p 0.9`": "--do-sample --top-k=0 --top-p=0.9",
}
SWEEP_RUNS = 3
HEADER = ["Work", "Host, CPU ms", "Launches", "Downloads", "Downloads, MB"]

Rows = Iterator[list[str]]


def row(title: str, before: list[run.Totals], after: list[run.Totals]) -> list[str]:
    """Describes the downloads that after has beyond those of before."""
    first, last = after[len(before) - 1], after[-1]
    return [title, f"{1e3 * (last['cpu'] - first['cpu']):,.0f}", f"{last['launches'] - first['launches']:,}",
            f"{len(after) - len(before):,}", f"{(last['bytes'] - first['bytes']) / 1e6:.2f}"]


def last_batch(title: str, program: pathlib.Path, command: str, rows: list[dict[str, str]]) -> list[str]:
    """Measures the third batch of dpt predict, because the memory grows during the first two."""
    def totals(batches: int) -> list[run.Totals]:
        pathlib.Path("rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows) * batches)
        return run.downloads(program, f"predict {command} --gpu=0 --data=rows.jsonl", pathlib.Path())

    return row(title, totals(2), totals(3))


def searches(program: pathlib.Path, data: pathlib.Path) -> Rows:
    questions = json.loads((data / "disfl-qa/dev.json").read_text()).values()
    rows = [{"source": question["disfluent"]} for question in questions][:ROWS]
    for title, flags in SEARCHES.items():
        yield last_batch(title, program, f"{run.SMALL} --max-target-length={TOKENS} {flags}", rows)


def serve(program: pathlib.Path, data: pathlib.Path) -> Rows:
    run.downloads(program, f"train {run.SMALL} {run.SUPERGLUE} --task=rte --method=dpt --gpus=1 --steps=1 "
                  "--eval-every=-1 --out=run", data)
    shutil.rmtree("rte", ignore_errors=True)
    pathlib.Path("run").rename("rte")
    lines = (data / "superglue/RTE/val.jsonl").read_text().splitlines()[:ROWS]
    rows = [{name: pair[name] for name in ("premise", "hypothesis")} for pair in map(json.loads, lines)]
    yield last_batch("`dpt predict`, RTE", program, "rte", rows)

    totals = []
    with measure.serving(lambda port: [program, "serve", "rte", "--gpu=0", f"--listen=127.0.0.1:{port}"]) as server:
        for _ in range(3):
            server.post("/v1/classify", {"inputs": rows})
            totals.append(run.read_totals())
    yield row("`dpt serve`, RTE, one request", *totals[1:])


def sweep(program: pathlib.Path, data: pathlib.Path) -> Rows:
    def seconds(runs: int) -> float:
        shutil.rmtree("sweep", ignore_errors=True)
        seeds = ",".join(map(str, range(1, runs + 1)))
        return measure.once([program, "sweep", "--preset=fewshot", run.BASE, f"--data={data}/superglue", "--task=cb",
                             "--method=dpt", "--shots=16", f"--seeds={seeds}", "--gpus=1", "--out=sweep"]).seconds

    further = (seconds(1 + SWEEP_RUNS) - seconds(1)) / SWEEP_RUNS
    yield ["A further run of `--preset fewshot`, T5-Base, CB", f"{1e3 * further:,.0f}", "", "", ""]


GROUPS = {group.__name__: group for group in (searches, serve, sweep)}


def main() -> None:
    args = run.parser(__doc__, GROUPS).parse_args()
    rows = []
    with run.built(args.baseline) as programs:
        for name in args.jobs or GROUPS:
            for program in programs:
                measured = list(GROUPS[name](program, args.data))
                print(*(f"{program.name}: " + " | ".join(cells) for cells in measured), sep="\n", flush=True)
            rows += measured
    if not args.jobs:
        sections.write_table("gpu-interfaces", HEADER, rows)


if __name__ == "__main__":
    main()
