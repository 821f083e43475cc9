"""Generates fifty unusual T5-family checkpoints from one seed. `run.py --only odd` checks that
each either matches Transformers or is rejected with a specific error.
"""

import json
import random
import shutil

import torch
import transformers
from safetensors.torch import load_file, save_file
from transformers import (AddedToken, AutoModelForSeq2SeqLM, AutoTokenizer, ByT5Tokenizer, MT5Config,
                          MT5ForConditionalGeneration)
from transformers import T5Config, T5ForConditionalGeneration, UMT5Config, UMT5ForConditionalGeneration

import reference

FAMILIES = {
    "t5": (T5Config, T5ForConditionalGeneration),
    "mt5": (MT5Config, MT5ForConditionalGeneration),
    "umt5": (UMT5Config, UMT5ForConditionalGeneration),
}
DTYPES = {"f32": torch.float32, "f16": torch.float16, "bf16": torch.bfloat16, "f64": torch.float64}
# Randomized checkpoint properties, sampled about uniformly.
CHOICES = {
    "family": ["t5", "t5", "mt5", "umt5"],
    "feed_forward_proj": ["relu", "gated-gelu", "gated-silu"],
    "d_model": [8, 16, 24, 33],
    "d_kv": [1, 4, 8, 16],
    "num_heads": [1, 2, 3, 5],
    "d_ff": [4, 20, 64],
    "num_layers": [1, 2, 3],
    "num_decoder_layers": [1, 2, 3],
    "relative_attention_num_buckets": [4, 5, 6, 7, 9, 32, 33],
    "relative_attention_max_distance": [17, 20, 128],
    "layer_norm_epsilon": [1e-6, 1e-5],
    "tied": [True, False],
    "dtype": ["f32", "f16", "bf16", "f64"],
    "files": ["safetensors", "shards", "bin", "old bin", "bin shards"],
}
DRAWN = 30
BASE = dict(family="t5", feed_forward_proj="relu", d_model=16, d_kv=4, num_heads=3, d_ff=20, num_layers=2,
            num_decoder_layers=2,
            relative_attention_num_buckets=8, relative_attention_max_distance=16, layer_norm_epsilon=1e-6, tied=True,
            dtype="f32", files="safetensors")
# Single deviations from a plain model. "refused" is a substring of the expected error.
SINGLE = {
    "two eos tokens": dict(config={"eos_token_id": [1, 7]}),
    "another start token": dict(config={"decoder_start_token_id": 5}),
    "dense_act_fn overrides": dict(feed_forward_proj="gated-gelu", config={"dense_act_fn": "silu"}),
    "the table under the encoder's name": dict(rename={"shared.weight": "encoder.embed_tokens.weight"}),
    "the table three times": dict(copies=["encoder.embed_tokens.weight", "decoder.embed_tokens.weight"]),
    "the table as lm_head too": dict(copies=["lm_head.weight"]),
    "an unused cross-attention bias": dict(
        extra={"decoder.block.0.layer.1.EncDecAttention.relative_attention_bias.weight": (8, 3)}),
    "an encoder's own table": dict(extra={"encoder.embed_tokens.weight": (384, 16)}, refused="differ"),
    "a tensor left over": dict(extra={"encoder.adapter.weight": (3, 3)}, refused="unexpected"),
    "GELU without a gate": dict(feed_forward_proj="gelu", refused="feed_forward_proj"),
    "a gated ReLU": dict(feed_forward_proj="gated-relu", refused="feed_forward_proj"),
    "suppress_tokens": dict(generation={"suppress_tokens": [5]}, refused="suppress_tokens"),
    "beams by default": dict(generation={"num_beams": 4, "max_length": 7}),
    "T5's vocabulary": dict(tokens=[]),
    "added tokens": dict(tokens=["<sep>", "New York", "naïve"]),
    "added special tokens": dict(tokens=[AddedToken("[Q]", special=True),
                                         AddedToken("[A]", special=True, lstrip=True, rstrip=True)]),
    "added tokens with flags": dict(tokens=[AddedToken("art", single_word=True, normalized=False),
                                            AddedToken("##", rstrip=True, normalized=False),
                                            AddedToken("<l>", lstrip=True, normalized=False)]),
    "added tokens beside spiece.model": dict(tokens=["<sep>", "New York"], sentencepiece=True),
    "added tokens in special_tokens_map.json": dict(tokens=[], special_map=["<sep>", "[Q]"],
                                                    refused="special_tokens_map.json"),
    "added tokens, normalized": dict(tokens=["cafe\u0301", "Ｔ５"]),
}
TEXTS = [
    ("New York<sep>is  naïve, [Q] what? [A] an art ## party <l>!", "yes"),
    ("a", "b"),
    ("nai\u0308ve café cafe\u0301 T5 Ｔ５ started in New  York", "no, art is  ## long [A] </s> x"),
    ("one two three four five six seven eight nine ten eleven twelve", "1"),
]
LIMIT, LENGTH = 12, 3


def variants():
    """Returns the randomized checkpoints and the single deviations by name."""
    draw = random.Random(13)
    found = {}
    columns = {key: [] for key in CHOICES}
    for key, values in CHOICES.items():
        while len(columns[key]) < DRAWN:
            columns[key] += draw.sample(values, len(values))
    for i in range(DRAWN):
        fields = {key: column[i] for key, column in columns.items()}
        found[f"{i:02d} " + " ".join(str(v) for v in fields.values())] = fields
    return found | {name: BASE | fields for name, fields in SINGLE.items()}


def write(directory, seed, tokenizer, fields):
    """Saves a checkpoint and modifies it according to `fields`."""
    shutil.rmtree(directory, ignore_errors=True)
    words = "tokens" in fields
    config_class, model_class = FAMILIES[fields["family"]]
    config = config_class(vocab_size=32128 if words else 384, decoder_start_token_id=0,
                          **{k: v for k, v in fields.items()
                             if k in CHOICES and k not in ("family", "tied", "dtype", "files")})
    model = model_class(config)
    generator = torch.Generator().manual_seed(seed)
    with torch.no_grad():
        for name, p in model.named_parameters():
            noise = torch.randn(p.shape, generator=generator)
            if name.endswith("layer_norm.weight"):
                p.copy_(1 + 0.3 * noise)
            elif name.endswith("relative_attention_bias.weight") or name == "shared.weight":
                p.copy_(noise)
            elif name.endswith(".q.weight"):
                p.copy_(noise * (config.d_model * config.d_kv) ** -0.5)
            else:
                p.copy_(noise * p.shape[1] ** -0.5)
    model.to(DTYPES[fields["dtype"]]).save_pretrained(directory)

    # Write the tensors in the requested format.
    tensors = load_file(directory / "model.safetensors")
    (directory / "model.safetensors").unlink()
    if not fields["tied"]:
        noise = torch.randn(config.vocab_size, config.d_model, generator=generator)
        tensors["lm_head.weight"] = (noise * config.d_model**-0.5).to(DTYPES[fields["dtype"]])
    for name in fields.get("copies", []):
        tensors[name] = tensors["shared.weight"].clone()
    for name, shape in fields.get("extra", {}).items():
        tensors[name] = torch.randn(shape, generator=generator)
    for old, new in fields.get("rename", {}).items():
        tensors[new] = tensors.pop(old)
    save(directory, tensors, fields["files"])

    # config.json as published: whether the output is scaled goes by tie_word_embeddings.
    change(directory / "config.json", {"tie_word_embeddings": fields["tied"]} | fields.get("config", {}),
           drop="scale_decoder_outputs")
    change(directory / "generation_config.json", fields.get("generation", {}) |
           {k: v for k, v in fields.get("config", {}).items() if k.endswith("token_id")})
    if not words:
        (directory / "tokenizer_config.json").write_text('{"tokenizer_class": "ByT5Tokenizer"}\n')
        return
    words = AutoTokenizer.from_pretrained(tokenizer)
    words.add_tokens(fields["tokens"])
    words.save_pretrained(directory)
    if "sentencepiece" in fields:
        shutil.copyfile(tokenizer / "spiece.model", directory / "spiece.model")
    if "special_map" in fields:
        (directory / "special_tokens_map.json").write_text(
            json.dumps({"additional_special_tokens": fields["special_map"]}))


def save(directory, tensors, files):
    """Weights as one file or two, as safetensors or as torch.save writes them now or wrote them before PyTorch 1.6."""
    def store(path, part):
        if files in ("safetensors", "shards"):
            save_file(part, path, metadata={"format": "pt"})
        else:
            torch.save(part, path, _use_new_zipfile_serialization=files != "old bin")

    stem, end = ("model", "safetensors") if files in ("safetensors", "shards") else ("pytorch_model", "bin")
    if "shards" not in files:
        store(directory / f"{stem}.{end}", tensors)
        return
    names, where = sorted(tensors), {}
    for i, part in enumerate((names[::2], names[1::2]), 1):
        file = f"{stem}-{i:05d}-of-00002.{end}"
        store(directory / file, {name: tensors[name] for name in part})
        where |= dict.fromkeys(part, file)
    size = sum(t.numel() * t.element_size() for t in tensors.values())
    (directory / f"{stem}.{end}.index.json").write_text(json.dumps({"metadata": {"total_size": size},
                                                                    "weight_map": where}))


def change(path, fields, drop=None):
    old = json.loads(path.read_text())
    old.pop(drop, None)
    path.write_text(json.dumps(old | fields, indent=2) + "\n")


def load(directory, fields):
    """The model as Transformers reads it, and its tokenizer."""
    if fields["files"] == "old bin":  # Transformers refuses this format, so it gets what PyTorch reads from the file.
        directory = shutil.copytree(directory, directory.with_suffix(".zipped"), dirs_exist_ok=True)
        save(directory, torch.load(directory / "pytorch_model.bin", weights_only=False), "bin")
    model = AutoModelForSeq2SeqLM.from_pretrained(directory, attn_implementation="eager", dtype=torch.float32).eval()
    for p in model.parameters():
        p.requires_grad_(False)
    if fields["family"] == "umt5" and not fields["tied"]:
        # Version 5 forces true when it reads, and would scale the decoder's output; the published models do not.
        model.config.tie_word_embeddings = False
    model.get_input_embeddings = lambda: model.encoder.embed_tokens  # a prompt goes before the encoder's own embeddings
    return model, (AutoTokenizer if "tokens" in fields else ByT5Tokenizer).from_pretrained(directory)


def check(bench):
    """fifty unusual checkpoints match Transformers or are rejected with a specific error"""
    transformers.utils.logging.set_verbosity_error()
    transformers.utils.logging.disable_progress_bar()
    for number, (name, fields) in enumerate(variants().items()):
        directory = bench.work / "models" / "odd" / f"{number:02d}"
        try:
            _check(bench, name, fields, number, directory)
        except Exception as e:  # Continue with the others.
            bench.report.line(False, f"odd, {name}", f"{type(e).__name__}: {str(e)[-300:]}")


def _check(bench, name, fields, number, directory):
    if "refused" in fields:
        write(directory, number, bench.tokenizer, fields)
        try:
            bench.programs.score(directory, TEXTS, bench.work)
        except RuntimeError as e:
            sentence = str(e).split(": ", 2)[-1]
            bench.report.line(fields["refused"] in sentence, f"odd, {name}", f"refused: {sentence}")
            return
        bench.report.line(False, f"odd, {name}", f"taken, want it refused by {fields['refused']!r}")
        return

    # Choose weights whose greedy outputs do not depend on rounding.
    for seed in range(number, number + 1000, 100):
        write(directory, seed, bench.tokenizer, fields)
        model, tokenizer = load(directory, fields)
        pairs = [(tokenizer(s).input_ids, tokenizer(t).input_ids) for s, t in TEXTS]
        prompt = torch.randn(LENGTH, model.config.d_model, generator=torch.Generator().manual_seed(seed))
        outputs, margin = reference.greedy(model, prompt, [s for s, _ in pairs], LIMIT)
        if margin > 1e-4:
            break
    path = bench.work / "odd-prompt.safetensors"
    save_file({"prompt": prompt}, path)
    printed, grad, _ = bench.programs.score(directory, TEXTS, bench.work, path)
    _, losses, _, _ = reference.score(model, prompt, pairs)
    _, gradient = reference.prompt_gradient(model, prompt, pairs)
    loss = max(abs(p["loss"] * p["tokens"] / want - 1) for p, want in zip(printed, losses))
    off = ((grad["prompt"] - gradient).norm() / gradient.norm()).item()
    got = bench.programs.dpt("predict", "--model", directory, "--adapter", path, "--max-target-length", LIMIT, "--cpu",
                             "--threads", bench.programs.threads, lines=[s for s, _ in TEXTS])
    want = [tokenizer.decode(o, skip_special_tokens=True) for o in outputs]
    wrong = sum(g != w for g, w in zip(got, want, strict=True))
    bench.report.line(loss <= 1e-5 and off <= 1e-4 and wrong == 0, f"odd, {name}",
                      f"loss {loss:.1e} (bound 1e-05), dP {off:.1e} (bound 1e-04), "
                      f"{len(want) - wrong} of {len(want)} outputs")
    for g, w in zip(got, want):
        if g != w:
            bench.report.note(f"got {g[:80]!r}, want {w[:80]!r}")
