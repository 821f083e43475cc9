"""Times each interface of dpt beside its peers on one thread, and updates the tables.

    python run.py ../../../../../bin/dpt DATA_DIR WORK_DIR [GROUP ...]

Run it on an idle Linux machine. WORK_DIR keeps the fixtures and the results, so a later call replaces only
the rows of its groups. docs/results/speed.md describes the method.
"""

import argparse
import datetime
import importlib.metadata
import os
import pathlib
import textwrap
from typing import Any

import sections
from bench.breadth import cases, files, inference, measure, training, variants

# Each table has its groups, and the packages of their peers.
TABLES = {
    "breadth": ([training.steps, training.head, training.start, inference.generate, inference.one_text,
                 inference.with_adapter, inference.decode, inference.rank, inference.classify, files.tokenize,
                 files.export, files.loader],
                ["torch", "transformers", "peft", "ctranslate2", "onnxruntime", "tokenizers"]),
    "breadth-variants": ([variants.sampling, variants.pipe], ["torch", "transformers", "ctranslate2"]),
}
GROUPS = [group.__name__ for groups, _ in TABLES.values() for group in groups]
HEADER = ["Case", "dpt, s", "With bf16, s", "Fastest peer, s", "Speedup", "With bf16", "dpt, MB", "Peer, MB"]


def row(case: str, result: dict[str, Any]) -> list[str]:
    name, peer = min(result["peers"].items(), key=lambda item: item[1]["seconds"])
    ours = result["dpt"]
    missing = [""] * (2 - len(ours))
    seconds = [f"{cost['seconds']:.3g}" for cost in ours] + missing
    speedups = [f"{peer['seconds'] / cost['seconds']:.1f}×" for cost in ours] + missing
    megabytes = min(ours, key=lambda cost: cost["seconds"])["megabytes"]
    return [case, *seconds, f"{peer['seconds']:.3g} ({name})", *speedups, f"{megabytes:,.0f}",
            f"{peer['megabytes']:,.0f}"]


def main() -> None:
    def path(text: str) -> pathlib.Path:
        return pathlib.Path(text).resolve()

    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("dpt", type=path, help="run this dpt program")
    parser.add_argument("data", type=path, help="read superglue, banking77, disfl-qa and movie-reviews from here")
    parser.add_argument("work", type=path, help="keep fixtures and results in this directory")
    parser.add_argument("groups", nargs="*", choices=GROUPS, help="measure only these")
    parser.add_argument("--llama-cpp", type=path, help="also run llama.cpp's programs, built for this CPU, from here")
    parser.add_argument("--compile", action="store_true", help="also try torch.compile, which takes minutes")
    parser.add_argument("--baseline", type=path, help="also print the times of this dpt for sampling and the pipe")
    parser.add_argument("--rounds", type=int, default=measure.ROUNDS, help="keep the best of this many runs")
    args = parser.parse_args()
    measure.ROUNDS = args.rounds

    os.environ.update(OMP_NUM_THREADS="1", OPENBLAS_NUM_THREADS="1", RAYON_NUM_THREADS="1", GOMAXPROCS="1",
                      HF_HUB_DISABLE_PROGRESS_BARS="1", TRANSFORMERS_VERBOSITY="error")
    for table, (groups, packages) in TABLES.items():
        chosen = [group for group in groups if group.__name__ in (args.groups or GROUPS)]
        if not chosen:
            continue
        versions = ", ".join(f"{name} {importlib.metadata.version(name)}" for name in packages)
        (args.work / table).mkdir(parents=True, exist_ok=True)
        os.chdir(args.work / table)
        for group in chosen:
            group(cases.Bench(args.dpt, args.data, args.llama_cpp, args.compile, args.baseline))

        sections.write_table(table, HEADER, [row(*item) for item in cases.results().items()])
        setup = f"{datetime.date.today()}, {sections.cpu()}, with {versions}."
        sections.write(f"{table}-setup", textwrap.fill(setup, 100))


if __name__ == "__main__":
    main()
