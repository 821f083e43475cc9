"""Holds what the cases share: dpt's commands, the inputs and the results."""

import csv
import dataclasses
import json
import pathlib
import sys
from collections.abc import Iterable, Sequence
from typing import Any

from bench.breadth import measure, peers
from bench.breadth.measure import Command, Trial

DTYPES = "f32", "bf16"
RESULTS = pathlib.Path("results.json")


@dataclasses.dataclass
class Bench:
    program: pathlib.Path
    data: pathlib.Path
    llama_cpp: pathlib.Path | None  # The directory of llama.cpp's programs.
    compiles: bool  # Whether to try torch.compile.
    baseline: pathlib.Path | None  # Another dpt, which some cases run too.

    def dpt(self, *args: object, dtype: str = "f32") -> Command:
        return [self.program, *args, "--threads=1", f"--dtype={dtype}"]

    def whole(self, *args: object) -> list[Trial]:
        return [measure.whole(self.dpt(*args, dtype=dtype)) for dtype in DTYPES]

    def marginal(self, large: Command, minimal: Command) -> list[Trial]:
        return [measure.marginal(self.dpt(*large, dtype=dtype), self.dpt(*minimal, dtype=dtype)) for dtype in DTYPES]

    def served(self, run: str, path: str, bodies: Sequence[object]) -> list[Trial]:
        def serve(dtype: str) -> Trial:
            return measure.served(lambda port: self.dpt("serve", run, f"--listen=127.0.0.1:{port}", dtype=dtype), path,
                                  bodies)

        return [serve(dtype) for dtype in DTYPES]

    def versions(self) -> list["Bench"]:
        """Returns this bench, and one for any baseline."""
        return [self, dataclasses.replace(self, program=self.baseline)] if self.baseline else [self]

    def trained(self, name: str, *flags: object) -> str:
        """Returns the directory of a run, which it trains only once."""
        if not pathlib.Path(name, "adapter").exists():
            measure.once(self.dpt("train", *flags, "--eval-every=-1", "--overwrite", "--out", name))
        return name

    def rows(self, name: str) -> list[list[str]]:
        with open(self.data / name, newline="") as file:
            return list(csv.reader(file))[1:]

    def questions(self, split: str) -> list[tuple[str, str]]:
        """Returns Disfl-QA's disfluent and original questions."""
        rows = json.loads((self.data / f"disfl-qa/{split}.json").read_text()).values()
        return [(row["disfluent"], row["original"]) for row in rows]

    def reviews(self, split: str) -> list[str]:
        return [max(row, key=len) for row in self.rows(f"movie-reviews/{split}.csv")]


def peer_command(function: str, *args: object) -> Command:
    """Returns a command that calls a function of peers.py."""
    return [sys.executable, peers.__file__, function, *args]


def write_csv(name: str, header: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    with open(name, "w", newline="") as file:
        csv.writer(file).writerows([header, *rows])
    return name


def write_sources(name: str, texts: Iterable[str]) -> str:
    pathlib.Path(name).write_text("".join(json.dumps({"source": text}) + "\n" for text in texts))
    return name


def results() -> dict[str, Any]:
    return dict(json.loads(RESULTS.read_text())) if RESULTS.exists() else {}


def record(case: str, our_trials: Sequence[Trial], their_trials: dict[str, Trial],
           controls: dict[str, Trial] | None = None) -> None:
    """Runs a case and stores it. our_trials has dpt's default first, and then bfloat16 if that applies.

    The controls take turns with the others, and are only printed.
    """
    trials = dict(zip(DTYPES, our_trials)) | their_trials | (controls or {})
    *_, last = zip(*trials.values(), strict=True)
    costs = dict(zip(trials, last))
    row = {"dpt": [vars(cost) for cost in last[:len(our_trials)]],
           "peers": {name: vars(costs[name]) for name in their_trials}}
    RESULTS.write_text(json.dumps(results() | {case: row}, indent=1))
    print(f"{case}: " + ", ".join(f"{name} {cost.seconds:.3g}" for name, cost in costs.items()), flush=True)
