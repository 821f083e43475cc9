"""Writes a T5 checkpoint with a published shape, random weights and a byte tokenizer. It needs no package.

    python3 gpu_models.py SHAPE DIR
"""

import json
import math
import pathlib
import random
import struct
import sys
from collections.abc import Iterator
from typing import NamedTuple


class Shape(NamedTuple):
    """These are fields of config.json."""

    d_model: int
    d_ff: int
    num_heads: int
    num_layers: int
    d_kv: int = 64
    vocab_size: int = 32128


SHAPES = {
    "t5-small": Shape(512, 2048, 8, 6),
    "t5-base": Shape(768, 3072, 12, 12),
    "t5-large": Shape(1024, 4096, 16, 24),
    "tiny": Shape(32, 64, 2, 1, d_kv=16, vocab_size=384),
}
BUCKETS = 32
POOL = 1 << 17  # A tensor consists of excerpts of this many random numbers, because Python draws them slowly.


def tensors(s: Shape) -> Iterator[tuple[str, list[int], float | None]]:
    """Yields each tensor's name, size and standard deviation in Transformers' initialization, or None for ones."""
    inner = s.num_heads * s.d_kv
    yield "shared.weight", [s.vocab_size, s.d_model], 1.0
    for stack, attentions in ("encoder", ["SelfAttention"]), ("decoder", ["SelfAttention", "EncDecAttention"]):
        yield f"{stack}.final_layer_norm.weight", [s.d_model], None
        yield (f"{stack}.block.0.layer.0.SelfAttention.relative_attention_bias.weight", [BUCKETS, s.num_heads],
               s.d_model**-0.5)

        for block in range(s.num_layers):
            for index, kind in enumerate([*attentions, "DenseReluDense"]):
                layer = f"{stack}.block.{block}.layer.{index}"
                yield f"{layer}.layer_norm.weight", [s.d_model], None
                if kind in attentions:
                    yield f"{layer}.{kind}.q.weight", [inner, s.d_model], (s.d_model * s.d_kv)**-0.5
                    yield f"{layer}.{kind}.k.weight", [inner, s.d_model], s.d_model**-0.5
                    yield f"{layer}.{kind}.v.weight", [inner, s.d_model], s.d_model**-0.5
                    yield f"{layer}.{kind}.o.weight", [s.d_model, inner], inner**-0.5
                else:
                    yield f"{layer}.{kind}.wi.weight", [s.d_ff, s.d_model], s.d_model**-0.5
                    yield f"{layer}.{kind}.wo.weight", [s.d_model, s.d_ff], s.d_ff**-0.5


def write(shape: Shape, directory: pathlib.Path) -> None:
    directory.mkdir(parents=True)
    config = dict(model_type="t5", decoder_start_token_id=0, pad_token_id=0, eos_token_id=1, **shape._asdict())
    (directory / "config.json").write_text(json.dumps(config))
    (directory / "tokenizer_config.json").write_text(json.dumps(dict(tokenizer_class="ByT5Tokenizer", extra_ids=125)))

    header, end = {}, 0
    for name, size, _ in tensors(shape):
        start, end = end, end + 2 * math.prod(size)
        header[name] = dict(dtype="BF16", shape=size, data_offsets=[start, end])
    encoded = json.dumps(header).encode()
    encoded += b" " * (-len(encoded) % 8)

    generator = random.Random(1)
    normal = [generator.gauss() for _ in range(POOL)]
    pools: dict[float | None, bytes] = {}
    with (directory / "model.safetensors").open("wb") as file:
        file.write(struct.pack("<Q", len(encoded)) + encoded)
        for _, size, deviation in tensors(shape):
            if deviation not in pools:
                pools[deviation] = bfloat16([1.0 if deviation is None else deviation * x for x in normal])
            for _ in range(math.prod(size[:-1])):
                start = generator.randrange(POOL - size[-1])
                file.write(pools[deviation][2 * start:2 * (start + size[-1])])


def bfloat16(values: list[float]) -> bytes:
    """Returns the upper halves of the values as float32."""
    return memoryview(struct.pack(f"<{len(values)}f", *values)).cast("H")[1::2].tobytes()


if __name__ == "__main__":
    write(SHAPES[sys.argv[1]], pathlib.Path(sys.argv[2]))
