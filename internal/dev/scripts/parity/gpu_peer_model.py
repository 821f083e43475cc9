"""T5 in plain PyTorch, with the three adapters that gpu_peer.py times.

It has fixed shapes and no masks, and spends less time in Python than Transformers does. It can therefore be
compiled and replayed as a CUDA graph, whatever the version of Transformers.
"""

import math
from collections.abc import Callable

import torch
import torch.nn.functional as F
from torch import Tensor

Weights = dict[str, Tensor]
KeysValues = tuple[Tensor, Tensor]
SELF, CROSS = "0.SelfAttention", "1.EncDecAttention"
BUCKETS, MAX_DISTANCE = 32, 128


def norm(x: Tensor, weight: Tensor) -> Tensor:
    return F.rms_norm(x, weight.shape, weight, 1e-6)


def linear(w: Weights, name: str, x: Tensor) -> Tensor:
    y = F.linear(x, w[f"{name}.weight"])
    if f"{name}.A" in w:  # LoRA
        y = y + x @ w[f"{name}.A"].to(x.dtype) @ w[f"{name}.B"].to(x.dtype)
    return y


def split(x: Tensor, heads: int) -> Tensor:
    return x.unflatten(-1, (heads, -1)).transpose(1, 2)


def keys_values(w: Weights, name: str, x: Tensor, heads: int) -> KeysValues:
    """Projects x, after the sublayer's own prompt if it has one."""
    k, v = linear(w, f"{name}.k", x), linear(w, f"{name}.v", x)
    if f"{name}.A" in w:
        prompt = (w[f"{name}.A"] @ w[f"{name}.B"]).to(x.dtype)
        k = torch.cat([linear(w, f"{name}.k", prompt).expand(len(x), -1, -1), k], 1)
        v = torch.cat([linear(w, f"{name}.v", prompt).expand(len(x), -1, -1), v], 1)
    return split(k, heads), split(v, heads)


def attend(w: Weights, name: str, x: Tensor, kv: KeysValues, bias: Tensor | None) -> Tensor:
    q = split(linear(w, f"{name}.q", x), kv[0].shape[1])
    out = F.scaled_dot_product_attention(q, *kv, attn_mask=bias, scale=1.0)
    return linear(w, f"{name}.o", out.transpose(1, 2).flatten(2))


def feed_forward(w: Weights, layer: int, x: Tensor) -> Tensor:
    hidden = linear(w, f"{layer}.DenseReluDense.wi", norm(x, w[f"{layer}.layer_norm.weight"]))
    return x + linear(w, f"{layer}.DenseReluDense.wo", hidden.relu())


def encoder_block(w: Weights, x: Tensor, bias: Tensor) -> Tensor:
    normed = norm(x, w["0.layer_norm.weight"])
    return feed_forward(w, 1, x + attend(w, SELF, normed, keys_values(w, SELF, normed, bias.shape[1]), bias))


def decoder_block(w: Weights, x: Tensor, bias: Tensor, cross: KeysValues, cache: KeysValues | None,
                  position: Tensor | None) -> Tensor:
    """In generation, x is one token, whose keys and values go to a position of the cache."""
    normed = norm(x, w["0.layer_norm.weight"])
    kv = keys_values(w, SELF, normed, bias.shape[1])
    if cache is not None:
        kv = cache[0].index_copy_(2, position, kv[0]), cache[1].index_copy_(2, position, kv[1])
    x = x + attend(w, SELF, normed, kv, bias)
    return feed_forward(w, 2, x + attend(w, CROSS, norm(x, w["1.layer_norm.weight"]), cross, None))


class T5:
    """The weights have the names of Transformers. wrap may compile a function."""

    def __init__(self, weights: Weights, wrap: Callable[[Callable[..., Tensor]], Callable[..., Tensor]]) -> None:
        self.w = weights
        self.table = weights["shared.weight"]
        self.encoder_block, self.decoder_block = wrap(encoder_block), wrap(decoder_block)
        self.blocks: dict[str, list[Weights]] = {}
        self.buckets: dict[str, Tensor] = {}
        for stack in "encoder", "decoder":
            self.blocks[stack] = []
            while block := self.block(f"{stack}.block.{len(self.blocks[stack])}.layer."):
                self.blocks[stack].append(block)
            self.buckets[stack] = self.blocks[stack][0].pop(f"{SELF}.relative_attention_bias.weight")
        self.heads = self.buckets["encoder"].shape[1]

    def block(self, prefix: str) -> Weights:
        return {name.removeprefix(prefix): t for name, t in self.w.items() if name.startswith(prefix)}

    def bias(self, stack: str, length: int, prompt: int = 0) -> Tensor:
        """Returns the position bias of self-attention, with columns of zeros for a sublayer's prompt."""
        positions = torch.arange(length, device=self.table.device)
        offset = positions[None, :] - positions[:, None]
        buckets = BUCKETS // 2 if stack == "encoder" else BUCKETS
        exact = buckets // 2
        distance = offset.abs()
        far = exact + (distance.clamp(min=1) / exact).log() / math.log(MAX_DISTANCE / exact) * (buckets - exact)
        bucket = torch.where(distance < exact, distance, far.long().clamp(max=buckets - 1))
        if stack == "encoder":
            bias = self.buckets[stack][bucket + buckets * (offset > 0)].permute(2, 0, 1)
        else:
            bias = self.buckets[stack][bucket].permute(2, 0, 1).masked_fill(offset > 0, -math.inf)
        return F.pad(bias, (prompt, 0))[None].contiguous()

    def encode(self, x: Tensor, bias: Tensor) -> list[KeysValues]:
        """Returns the keys and values of each cross-attention."""
        for w in self.blocks["encoder"]:
            x = self.encoder_block(w, x, bias)
        x = norm(x, self.w["encoder.final_layer_norm.weight"])
        return [keys_values(w, CROSS, x, self.heads) for w in self.blocks["decoder"]]

    def logits(self, ids: Tensor, bias: Tensor, cross: list[KeysValues], caches: list[KeysValues] | None = None,
               position: Tensor | None = None) -> Tensor:
        x = self.table[ids]
        for i, w in enumerate(self.blocks["decoder"]):
            x = self.decoder_block(w, x, bias, cross[i], caches[i] if caches else None, position)
        return F.linear(norm(x, self.w["decoder.final_layer_norm.weight"]) * x.shape[-1]**-0.5, self.table)
