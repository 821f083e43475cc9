"""Has the cases of dpt train."""

import itertools
import json
import pathlib
import shutil
import statistics
from collections.abc import Callable, Iterator
from typing import Any

from bench.breadth import measure, peers
from bench.breadth.cases import DTYPES, Bench, peer_command, record, write_csv
from bench.breadth.measure import Cost, Trial
from bench.breadth.peers import FLAN_T5, MINILM, T5, T5_BASE

METHODS = {"dpt": "DPT", "per-layer-dpt": "per-layer DPT", "lora": "LoRA", "ft": "full fine-tuning"}
# The first steps touch their memory for the first time, which a warm peer has done too.
WARMUP = 2


def runs_of_steps(b: Bench, job: list[object], count: int, dtype: str) -> Iterator[Cost]:
    """Takes the times from dpt's metrics, because saving a whole model varies by more than its steps take."""
    for _ in range(measure.ROUNDS):
        flags = "--eval-every=-1", "--overwrite", "--out=step", f"--steps={WARMUP + count + 1}"
        cost = measure.once(b.dpt("train", *job, *flags, dtype=dtype))
        lines = pathlib.Path("step/metrics.jsonl").read_text().splitlines()[WARMUP:WARMUP + count]
        yield Cost(statistics.mean(json.loads(line)["seconds"] for line in lines), cost.megabytes)


def settings() -> dict[str, Any]:
    return dict(json.loads(pathlib.Path("step/job.json").read_text())["settings"])


def steps(b: Bench) -> None:
    questions = write_csv("disfl.csv", ["source", "target"], b.questions("train")[:800])
    data: dict[str, list[object]] = {
        "Disfl-QA": ["--data", questions, "--text-column=source", "--target-column=target"],
        "MultiRC": ["--data", b.data / "superglue", "--task=multirc", "--batch-size=8"],
    }
    for name, method, task, count in [
        (T5, "dpt", "Disfl-QA", 8), (T5, "dpt", "MultiRC", 4),
        (T5, "per-layer-dpt", "Disfl-QA", 8), (FLAN_T5, "per-layer-dpt", "MultiRC", 4),
        (T5, "lora", "Disfl-QA", 8), (FLAN_T5, "lora", "MultiRC", 4),
        (T5, "ft", "Disfl-QA", 6), (T5, "ft", "MultiRC", 4),
    ]:
        job = ["--model", name, "--method", method, *data[task]]
        if method == "lora":
            job.append("--target-modules=all-linear")
        ours = [measure.least(runs_of_steps(b, job, count, dtype)) for dtype in DTYPES]

        measure.once([b.program, "data", "batches", *job, f"--first={WARMUP + 1}", f"--count={count}"])
        examples = map(json.loads, pathlib.Path("stdout").read_text().splitlines())
        batches = [list(batch) for _, batch in itertools.groupby(examples, lambda example: example["step"])]

        def peer(compiled: bool) -> Trial:  # It starts after dpt's first run, which stores the settings.
            return measure.per(count, measure.warm(lambda: peers.hf_train(name, method, settings(), batches, compiled)))

        theirs = {"PyTorch": peer(False)}
        if b.compiles and method == "dpt":
            theirs["torch.compile"] = peer(True)
        model = ", Flan-T5-Small" if name == FLAN_T5 else ""
        record(f"A step of {METHODS[method]}{model}, {task}", ours, theirs)
    shutil.rmtree("step")


def head(b: Bench) -> None:
    measure.once(peer_command("convert_to_onnx"))
    rows = b.rows("banking77/train.csv")[::3]
    job = ["train", "--model", MINILM, "--text-column=text", "--label-column=category", "--method=head",
           "--overwrite", "--out=head", "--data"]
    header = ["text", "category"]
    ours = b.marginal([*job, write_csv("rows.csv", header, rows)],
                      [*job, write_csv("min.csv", header, rows[:2] + rows[-2:])])

    def peer(load: Callable[[], peers.Encoder]) -> Trial:
        return measure.warm(lambda: peers.fit_head(load(), rows))

    theirs = {"ONNX Runtime, scikit-learn": peer(peers.onnx_encoder),
              "Transformers, scikit-learn": peer(peers.hf_encoder)}
    record(f"`train` a head on MiniLM, {len(rows):,} rows", ours, theirs)


def start(b: Bench) -> None:
    for name, label, task in (T5, "T5-Small", "CB"), (T5_BASE, "T5-Base", "ReCoRD"):
        ours = b.whole("train", "--model", name, "--data", b.data / "superglue", "--task", task.lower(), "--steps=1",
                       "--batch-size=1", "--eval-every=-1", "--overwrite", "--out=start")
        theirs = measure.whole(peer_command("first_step", name, b.data / "superglue" / task / "train.jsonl"))
        record(f"`train` one example, {label}, whole", ours, {"PyTorch": theirs})
