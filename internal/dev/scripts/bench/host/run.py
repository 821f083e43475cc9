"""Measures how long a GPU waits for its host, with a driver that computes nothing. It needs no GPU.

    python run.py DATA_DIR [JOB ...] [--baseline COMMIT]

Run "make cuda" first, and use an idle machine. The wait is the CPU time of all of a process's threads from the
end of a download to the next launch. With all jobs and a baseline, this updates docs/results/gpu.
"""

import argparse
import dataclasses
import json
import os
import pathlib
import shutil
import subprocess
import tempfile
from collections.abc import Callable

import sections

# Without results, the engine's checks of them would fail. Each edit is a file, its text and the replacement.
UNCHECKED = [
    ("model/engine/cuda/trial.go", "if digest != want", "if digest != 0 && digest != want"),
    ("model/engine/cuda/cuda.go", "return cmp.Or(opt.SelfTest(e), ", "return cmp.Or("),
]
ROUNDS = 3
# Inference is measured for this many rows, so that its figures compare with those of a step.
ROWS = 32
SMALL, BASE = "--model=google-t5/t5-small", "--model=google-t5/t5-base"
SUPERGLUE = "--data={data}/superglue"


@dataclasses.dataclass
class Job:
    title: str
    units: int  # This many steps, or batches of ROWS rows, are measured.
    arguments: Callable[[int], str]  # It returns the command line for a number of units.


def training(title: str, steps: int, flags: str) -> Job:
    return Job(title, steps, lambda n: f"train {flags} --gpus=1 --steps={n} --eval-every=-1 --out=run")


def generation(batches: int) -> str:
    questions = [row["disfluent"] for row in json.loads(pathlib.Path("disfl.json").read_text()).values()]
    pathlib.Path("questions.txt").write_text("\n".join(questions[:batches * ROWS]))
    return f"predict {BASE} --gpu=0 --data=questions.txt"


JOBS = {
    "paper": training("The paper's job, T5-Small, RTE", 200, f"{SMALL} {SUPERGLUE} --task=rte --recipe=paper"),
    "record": training("DPT, T5-Base, ReCoRD", 100, f"{BASE} {SUPERGLUE} --task=record"),
    "layers": training("Per-layer DPT, T5-Base, ReCoRD", 20,
                       f"{BASE} {SUPERGLUE} --task=record --method=per-layer-dpt"),
    "lora": training("LoRA, T5-Base, ReCoRD", 20, f"{BASE} {SUPERGLUE} --task=record --method=lora"),
    "own": training("The defaults, Flan-T5-Base, TREC", 20, "--model=google/flan-t5-base "
                    "--data={data}/trec/train.csv --text-column=text --target-column=label"),
    "ft": training("Full fine-tuning, T5-Small, RTE", 3, f"{SMALL} {SUPERGLUE} --task=rte --method=ft"),
    "classifier": training("A classifier with DPT, MiniLM, movie reviews", 20,
                           "--model=sentence-transformers/all-MiniLM-L6-v2 --data={data}/movie-reviews/test.csv "
                           "--text-column=text --label-column=label --method=dpt"),
    "decoder": training("The defaults, SmolLM2-135M, SST-2", 20, "--model=HuggingFaceTB/SmolLM2-135M-Instruct "
                        "--data={data}/sst2/train.csv --text-column=text --target-column=label"),
    "eval": Job("`dpt eval`, T5-Base, BoolQ", 60,
                lambda n: f"eval {BASE} {SUPERGLUE} --task=boolq --gpu=0 --limit={n * ROWS}"),
    "predict": Job("`dpt predict`, T5-Base, Disfl-QA", 120, generation),
}


def build(source: pathlib.Path, program: pathlib.Path) -> None:
    """Builds a checkout's dpt without its checks of the GPU's results."""
    replacements = {}
    for name, text, replacement in UNCHECKED:
        original = (source / name).read_text()
        if text not in original:
            raise SystemExit(f"{name} no longer has {text!r}; update UNCHECKED")
        edited = program.with_suffix(f".{pathlib.Path(name).name}")
        edited.write_text(original.replace(text, replacement))
        replacements[str(source / name)] = str(edited)

    overlay = program.with_suffix(".json")
    overlay.write_text(json.dumps({"Replace": replacements}))
    go_build = ('. "$0" && go build -tags gpu -trimpath -buildvcs=false -gcflags=all=-dwarf=false -ldflags -w '
                '-overlay "$1" -o "$2" ./cmd/dpt')
    subprocess.run(["bash", "-c", go_build, sections.ROOT / "bin/cuda/env", overlay, program], cwd=source, check=True)


def downloads(program: pathlib.Path, arguments: str, data: pathlib.Path) -> list[dict[str, float]]:
    """Returns the driver's running totals at each download of a command."""
    driver = str(pathlib.Path("null.so").resolve())
    environment = os.environ | dict(DPT_LIBCUDA=driver, DPT_LIBCUBLASLT=driver, NULLCUDA_LOG="totals")
    command = [str(program), *(word.format(data=data) for word in arguments.split())]
    shutil.rmtree("run", ignore_errors=True)  # A baseline cannot overwrite the run of a later version.
    done = subprocess.run(command, env=environment, capture_output=True, text=True)
    if done.returncode != 0:
        raise SystemExit(f"{' '.join(command)} failed:\n{done.stderr[-2000:]}")
    return [json.loads(line) for line in pathlib.Path("totals").read_text().splitlines()]


def measure(program: pathlib.Path, job: Job, data: pathlib.Path) -> dict[str, float]:
    """Returns the means of a unit. A run of only the first units, which warm up, shows where those end."""
    warmup = job.units // 2 + 1
    first = len(downloads(program, job.arguments(warmup), data)) - 1
    totals = downloads(program, job.arguments(warmup + job.units), data)
    return {name: (totals[-1][name] - totals[first][name]) / job.units for name in totals[first]}


def row(job: Job, programs: list[pathlib.Path], data: pathlib.Path, rounds: int) -> list[str]:
    """Lets the programs take turns, and keeps each one's round with the shortest wait."""
    results = zip(*([measure(program, job, data) for program in programs] for _ in range(rounds)))
    best = [min(runs, key=lambda run: run["idle_cpu"]) for runs in results]

    def cell(name: str, scale: float, digits: int) -> str:
        return " → ".join(f"{scale * run[name]:,.{digits}f}" for run in best)

    return [job.title, cell("idle_cpu", 1e3, 1), cell("cpu", 1e3, 1), cell("launches", 1, 0), cell("bytes", 1e-6, 1)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("data", type=lambda text: pathlib.Path(text).resolve(), help="read the data sets from here")
    parser.add_argument("jobs", nargs="*", choices=JOBS, help="measure only these")
    parser.add_argument("--baseline", help="also measure this commit")
    parser.add_argument("--rounds", type=int, default=ROUNDS, help="keep the best of this many runs")
    args = parser.parse_args()

    with tempfile.TemporaryDirectory() as temporary:
        work = pathlib.Path(temporary)
        os.chdir(work)
        pathlib.Path("disfl.json").symlink_to(args.data / "disfl-qa/train.json")
        driver = sections.ROOT / "internal/dev/scripts/bench/host/nullcuda.c"
        subprocess.run(["cc", "-std=c23", "-O2", "-shared", "-fPIC", "-o", "null.so", driver], check=True)

        sources = {work / "dpt": sections.ROOT}
        if args.baseline:
            subprocess.run(["git", "clone", "--quiet", "--shared", sections.ROOT, "baseline"], check=True)
            subprocess.run(["git", "-C", "baseline", "checkout", "--quiet", "--detach", args.baseline], check=True)
            sources = {work / "dpt-baseline": work / "baseline"} | sources
        for program, source in sources.items():
            build(source, program)

        header = ["Job", "Wait, CPU ms", "Whole process, CPU ms", "Launches", "Downloads, MB"]
        rows = []
        for name in args.jobs or JOBS:
            rows.append(row(JOBS[name], list(sources), args.data, args.rounds))
            print(" | ".join(rows[-1]), flush=True)
    if args.baseline and not args.jobs:
        sections.write_table("gpu-host", header, rows)


if __name__ == "__main__":
    main()
