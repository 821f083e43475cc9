"""Times whole training steps and generation through the command line, on GPU 0. It prints a JSON line for each.

    python3 gpu_speed.py DPT SHAPE MODEL full|small

MODEL has the byte tokenizer of gpu_models.py, so that every example has exactly the same number of tokens.
"""

import contextlib
import json
import pathlib
import random
import shutil
import statistics
import string
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from typing import NamedTuple


class Load(NamedTuple):
    batch: int
    source: int  # tokens, as for all lengths
    target: int
    prompt: int
    layer_prompt: int
    texts: int  # This many are generated from, after as many to warm up.
    generated: int
    warmup: int  # steps
    seconds: float  # Steps are measured for this long.


LOADS = {
    "full": Load(batch=32, source=256, target=4, prompt=100, layer_prompt=32, texts=256, generated=32, warmup=10,
                 seconds=3),
    "small": Load(batch=2, source=8, target=2, prompt=4, layer_prompt=4, texts=2, generated=2, warmup=1, seconds=0),
}
PROMPT_RANK, LAYER_RANK, LORA_RANK = 10, 16, 8
METHODS = ["dpt", "per-layer-dpt", "lora"]
GENERATION = "generation"


def flags_of(method: str, load: Load) -> list[str]:
    return {
        "dpt": ["--prompt-layers=input", f"--prompt-length={load.prompt}", f"--bottleneck={PROMPT_RANK}"],
        "per-layer-dpt": [f"--prompt-length={load.layer_prompt}", f"--bottleneck={LAYER_RANK}"],
        "lora": [f"--lora-r={LORA_RANK}", "--target-modules=q,v"],
    }[method]


def texts(seed: int, count: int, tokens: int) -> list[str]:
    """Returns random texts. The end-of-sequence token is the last one."""
    generator = random.Random(seed)
    return ["".join(generator.choices(string.ascii_letters, k=tokens - 1)) for _ in range(count)]


@contextlib.contextmanager
def sampling_idleness() -> Iterator[list[float]]:
    """Fills a list with the shares of the time in which no kernel ran, if the driver reports them."""
    shares: list[float] = []
    if not shutil.which("nvidia-smi"):
        yield shares
        return

    # A reading covers up to a second, so the first ones include the time before the measurement.
    interval_ms, stale = 200, 5
    command = ["nvidia-smi", "--query-gpu=uuid,utilization.gpu", "--format=csv,noheader,nounits",
               f"--loop-ms={interval_ms}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as sampler:
        try:
            yield shares
        finally:
            sampler.terminate()
        readings: dict[str, list[int]] = {}
        for line in sampler.communicate()[0].splitlines():
            gpu, _, percent = line.partition(", ")
            if percent.isdigit():
                readings.setdefault(gpu, []).append(int(percent))

    # nvidia-smi ignores CUDA_VISIBLE_DEVICES. On an idle machine, ours is the busiest GPU.
    shares += [1 - percent / 100 for percent in max(readings.values(), key=sum, default=[])[stale:]]


def train(dpt: str, model: str, method: str, load: Load, work: pathlib.Path) -> dict[str, float | None]:
    """Measures a job after its first steps, and stops it."""
    rows = 64 * load.batch
    pairs = zip(texts(1, rows, load.source), texts(2, rows, load.target))
    (work / "train.jsonl").write_text("".join(json.dumps(dict(source=s, target=t)) + "\n" for s, t in pairs))
    metrics = work / method / "metrics.jsonl"
    command = [dpt, "train", "--gpus=1", "--quiet", f"--model={model}", f"--data={work / 'train.jsonl'}",
               "--text-column=source", "--target-column=target", f"--method={method}", *flags_of(method, load),
               f"--batch-size={load.batch}", "--steps=100000", "--eval-every=-1", f"--out={metrics.parent}"]

    with subprocess.Popen(command, stdout=sys.stderr) as job:
        def await_steps(count: int) -> list[str]:
            while len(lines := metrics.read_text().split("\n")[:-1] if metrics.exists() else []) < count:
                if job.poll() is not None:
                    sys.exit(f"dpt train --method {method} has exited with {job.returncode}")
                time.sleep(0.05)
            return lines

        try:
            first = len(await_steps(load.warmup))
            with sampling_idleness() as idle:
                time.sleep(load.seconds)
                steps = [json.loads(line) for line in await_steps(first + 2)[first:]]
        finally:
            job.terminate()

    return dict(ms=1e3 * statistics.mean(s["seconds"] for s in steps), idle=statistics.mean(idle) if idle else None)


def generate(dpt: str, model: str, load: Load) -> dict[str, float | None]:
    """Measures the second of two batches. Random weights almost never end a text early."""
    command = [dpt, "predict", "--gpu=0", f"--model={model}", f"--max-target-length={load.generated}"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as process:
        assert process.stdin and process.stdout
        for seed in 1, 2:
            batch = "".join(text + "\n" for text in texts(seed, load.texts, load.source))
            began = time.perf_counter()
            threading.Thread(target=process.stdin.write, args=[batch]).start()
            if not all(process.stdout.readline() for _ in range(load.texts)):
                sys.exit(f"dpt predict has exited with {process.wait()}")
            seconds = time.perf_counter() - began
    return dict(ms=1e3 * seconds, idle=None)


def main() -> None:
    dpt, shape, model, size = sys.argv[1:]
    load = LOADS[size]
    with tempfile.TemporaryDirectory() as work:
        for job in *METHODS, GENERATION:
            if job == GENERATION:
                result = generate(dpt, model, load)
            else:
                result = train(dpt, model, job, load, pathlib.Path(work))
            print(json.dumps(dict(shape=shape, job=job, system="dpt", **result)), flush=True)


if __name__ == "__main__":
    main()
