"""Times the work of gpu_speed.py in each of PyTorch's modes. It prints a JSON line for each measurement.

    python3 gpu_peer.py cuda|cpu f32|bf16 full|small SHAPE...

"eager" runs op by op. "graph" replays that as one CUDA graph, and "compiled" also compiles each block first. A step
includes the clipping and a fused AdamW. The shapes compile at the same time, but each is timed alone.
"""

import fcntl
import json
import multiprocessing
import statistics
import sys
import tempfile
import time
import traceback
from collections.abc import Callable

import torch
import torch.nn.functional as F

import gpu_models
import gpu_speed
from gpu_peer_model import CROSS, SELF, T5

Work = Callable[[], None]
MODES = ["eager", "graph", "compiled"]
RUNS = 9


def random_model(shape: str, dtype: torch.dtype, mode: str) -> T5:
    weights = {name: (torch.ones(size) if deviation is None else deviation * torch.randn(size)).to(dtype)
               for name, size, deviation in gpu_models.tensors(gpu_models.SHAPES[shape])}
    return T5(weights, lambda f: torch.compile(f, dynamic=False) if mode == "compiled" else f)


def add_adapter(model: T5, method: str, load: gpu_speed.Load) -> list[torch.Tensor]:
    """Returns the trained factors. Those of an input prompt are not in the model."""
    dim = model.table.shape[1]

    def factors(rows: int, rank: int, cols: int) -> list[torch.Tensor]:
        return [(0.02 * torch.randn(size)).requires_grad_() for size in ((rows, rank), (rank, cols))]

    if method == "dpt":
        return factors(load.prompt, gpu_speed.PROMPT_RANK, dim)

    trained = []
    for stack, attentions in ("encoder", [SELF]), ("decoder", [SELF, CROSS]):
        for w in model.blocks[stack]:
            for attention in attentions:
                if method == "lora":
                    inner = len(w[f"{attention}.q.weight"])
                    added = {f"{attention}.{part}": factors(dim, gpu_speed.LORA_RANK, inner) for part in "qv"}
                else:
                    added = {attention: factors(load.layer_prompt, gpu_speed.LAYER_RANK, dim)}
                for name, pair in added.items():
                    w[f"{name}.A"], w[f"{name}.B"] = pair
                    trained += pair
    return trained


def training(model: T5, method: str, load: gpu_speed.Load) -> Work:
    trained = add_adapter(model, method, load)
    optimizer = torch.optim.AdamW(trained, lr=1e-3, fused=True, capturable=model.table.is_cuda)
    source = torch.randint(len(model.table), (load.batch, load.source))
    target = torch.randint(len(model.table), (load.batch, load.target + 1))
    layer_prompt = load.layer_prompt if method == "per-layer-dpt" else 0
    encoder_bias = model.bias("encoder", load.source + (load.prompt if method == "dpt" else 0), layer_prompt)
    decoder_bias = model.bias("decoder", load.target, layer_prompt)

    def step() -> None:
        optimizer.zero_grad()
        x = model.table[source]
        if method == "dpt":
            x = torch.cat([(trained[0] @ trained[1]).to(x.dtype).expand(load.batch, -1, -1), x], 1)
        logits = model.logits(target[:, :-1], decoder_bias, model.encode(x, encoder_bias))
        F.cross_entropy(logits.float().flatten(0, 1), target[:, 1:].flatten()).backward()
        torch.nn.utils.clip_grad_norm_(trained, 1.0)
        optimizer.step()

    return step


def generation(model: T5, load: gpu_speed.Load) -> Work:
    source = torch.randint(len(model.table), (load.texts, load.source))
    encoder_bias, decoder_bias = model.bias("encoder", load.source), model.bias("decoder", load.generated)
    positions = [(torch.tensor([i]), decoder_bias[:, :, i:i + 1].clone()) for i in range(load.generated)]

    @torch.no_grad()
    def generate() -> None:
        cross = model.encode(model.table[source], encoder_bias)
        size = load.texts, model.heads, load.generated, cross[0][0].shape[-1]
        caches = [(model.table.new_zeros(size), model.table.new_zeros(size)) for _ in cross]
        tokens = source.new_zeros(load.texts, 1)
        for position, bias in positions:
            tokens = model.logits(tokens, bias, cross, caches, position).argmax(-1)

    return generate


def as_graph(work: Work) -> Work:
    stream = torch.cuda.Stream()
    stream.wait_stream(torch.cuda.current_stream())
    with torch.cuda.stream(stream):
        for _ in range(3):
            work()
    torch.cuda.synchronize()

    graph = torch.cuda.CUDAGraph()
    with torch.cuda.graph(graph):
        work()
    return graph.replay


def median_ms(work: Work, device: str) -> float:
    times = []
    for _ in range(RUNS):
        began = time.perf_counter()
        work()
        getattr(torch, device).synchronize()
        times.append(time.perf_counter() - began)
    return 1e3 * statistics.median(times)


def measure(device: str, dtype: str, size: str, shape: str, lock_path: str) -> None:
    torch._dynamo.config.recompile_limit = 64
    load = gpu_speed.LOADS[size]
    with open(lock_path) as lock:
        for mode in MODES:
            for job in *gpu_speed.METHODS, gpu_speed.GENERATION:
                result: dict[str, object] = dict(shape=shape, job=job, system=mode)
                fcntl.flock(lock, fcntl.LOCK_SH)
                try:
                    with torch.device(device):  # This slows every op, so it must end before the measurement.
                        model = random_model(shape, dict(f32=torch.float32, bf16=torch.bfloat16)[dtype], mode)
                        work = generation(model, load) if job == gpu_speed.GENERATION else training(model, job, load)
                    run = as_graph(work) if mode != "eager" and device == "cuda" else work
                    run()
                    getattr(torch, device).synchronize()
                    fcntl.flock(lock, fcntl.LOCK_EX)
                    result["ms"] = median_ms(run, device)
                except Exception as error:  # The GPU may be too small, or the machine may lack a compiler.
                    traceback.print_exc()
                    result["error"] = " ".join(str(error).split())[:150]
                print(json.dumps(result), flush=True)
                fcntl.flock(lock, fcntl.LOCK_UN)
                torch.cuda.empty_cache()


def main() -> None:
    device, dtype, size, *shapes = sys.argv[1:]
    with tempfile.NamedTemporaryFile() as lock:
        spawn = multiprocessing.get_context("spawn")
        processes = [spawn.Process(target=measure, args=(device, dtype, size, shape, lock.name)) for shape in shapes]
        for process in processes:
            process.start()
        for process in processes:
            process.join()
    sys.exit(any(process.exitcode for process in processes))


if __name__ == "__main__":
    main()
