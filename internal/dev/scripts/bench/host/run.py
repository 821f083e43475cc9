"""Measures how long a GPU waits for its host, with a driver that computes nothing. It needs no GPU.

    python run.py DATA_DIR [JOB ...] [--baseline COMMIT]

Run "make cuda" first, and use an idle machine. The wait is the CPU time of all of a process's threads from the
end of a download to the next launch. With all jobs, this updates docs/results/gpu. The figures of a
baseline are only printed.
"""

import argparse
import contextlib
import dataclasses
import json
import os
import pathlib
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterable, Iterator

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

Totals = dict[str, float]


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


def downloads(program: pathlib.Path, arguments: str, data: pathlib.Path) -> list[Totals]:
    """Returns the driver's running totals at each download of a command."""
    command = [str(program), *(word.format(data=data) for word in arguments.split())]
    shutil.rmtree("run", ignore_errors=True)  # A baseline cannot overwrite the run of a later version.
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode != 0:
        raise SystemExit(f"{' '.join(command)} failed:\n{done.stderr}")
    return read_totals()


def read_totals() -> list[Totals]:
    return [json.loads(line) for line in pathlib.Path("totals").read_text().splitlines()]


def measure(program: pathlib.Path, job: Job, data: pathlib.Path) -> dict[str, float]:
    """Returns the means of a unit. A run of only the first units, which warm up, shows where those end."""
    warmup = job.units // 2 + 1
    first = len(downloads(program, job.arguments(warmup), data)) - 1
    totals = downloads(program, job.arguments(warmup + job.units), data)
    return {name: (totals[-1][name] - totals[first][name]) / job.units for name in totals[first]}


def rows_of(job: Job, programs: list[pathlib.Path], data: pathlib.Path, rounds: int) -> list[list[str]]:
    """Lets the programs take turns, and keeps each one's round with the shortest wait."""
    results = zip(*([measure(program, job, data) for program in programs] for _ in range(rounds)))
    shortest = (min(runs, key=lambda run: run["idle_cpu"]) for runs in results)
    return [[job.title, f"{1e3 * best['idle_cpu']:,.1f}", f"{1e3 * best['cpu']:,.1f}", f"{best['launches']:,.0f}",
             f"{best['bytes'] / 1e6:,.1f}"] for best in shortest]


def parser(doc: str, jobs: Iterable[str]) -> argparse.ArgumentParser:
    p = argparse.ArgumentParser(description=doc.split("\n\n")[0])
    p.add_argument("data", type=lambda text: pathlib.Path(text).resolve(), help="read the data sets from here")
    p.add_argument("jobs", nargs="*", choices=jobs, help="measure only these")
    p.add_argument("--baseline", help="also measure this commit")
    return p


@contextlib.contextmanager
def built(baseline: str | None) -> Iterator[list[pathlib.Path]]:
    """Enters a temporary directory and selects the driver. It yields the baseline's program, if any, and ours."""
    with tempfile.TemporaryDirectory() as temporary, contextlib.chdir(temporary):
        work = pathlib.Path(temporary)
        source = sections.ROOT / "internal/dev/scripts/bench/host/nullcuda.c"
        driver = str(work / "null.so")
        subprocess.run(["cc", "-std=c23", "-O2", "-shared", "-fPIC", "-o", driver, source], check=True)
        os.environ.update(DPT_LIBCUDA=driver, DPT_LIBCUBLASLT=driver, NULLCUDA_LOG="totals")

        sources = {work / "dpt": sections.ROOT}
        if baseline:
            subprocess.run(["git", "clone", "--quiet", "--shared", sections.ROOT, "baseline"], check=True)
            subprocess.run(["git", "-C", "baseline", "checkout", "--quiet", "--detach", baseline], check=True)
            sources = {work / "dpt-baseline": work / "baseline"} | sources
        for program, source in sources.items():
            build(source, program)
        yield list(sources)


def main() -> None:
    options = parser(__doc__, JOBS)
    options.add_argument("--rounds", type=int, default=ROUNDS, help="keep the best of this many runs")
    args = options.parse_args()

    rows = []
    with built(args.baseline) as programs:
        pathlib.Path("disfl.json").symlink_to(args.data / "disfl-qa/train.json")
        for name in args.jobs or JOBS:
            measured = rows_of(JOBS[name], programs, args.data, args.rounds)
            for program, cells in zip(programs, measured):
                print(f"{program.name}: " + " | ".join(cells), flush=True)
            rows.append(measured[-1])
    if not args.jobs:
        header = ["Job", "Wait, CPU ms", "Whole process, CPU ms", "Launches", "Downloads, MB"]
        sections.write_table("gpu-host", header, rows)


if __name__ == "__main__":
    main()
