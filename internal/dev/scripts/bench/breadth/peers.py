"""Runs the peers, each with sorted batches and in its fastest floating-point type.

The libraries are imported where they are used, because a process must hold only its own peer.
"""

import os
import pathlib
import sys
from collections.abc import Callable, Sequence
from typing import Any

T5, T5_BASE, FLAN_T5 = "google-t5/t5-small", "google-t5/t5-base", "google/flan-t5-small"
MINILM, SMOLLM = "sentence-transformers/all-MiniLM-L6-v2", "HuggingFaceTB/SmolLM2-135M-Instruct"
IGNORED = -100  # Transformers computes no loss for this label.

Work = Callable[[], object]
Tokens = list[int]
Encoder = Callable[[list[Tokens]], Any]


def local(name: str) -> str:
    import huggingface_hub

    patterns = ["*.json", "model.safetensors", "*.model", "*.txt"]
    return str(huggingface_hub.snapshot_download(name, allow_patterns=patterns, ignore_patterns=["*/*.onnx"]))


def tokenizer(name: str, limit: int = 512) -> Any:
    import tokenizers

    loaded = tokenizers.Tokenizer.from_file(local(name) + "/tokenizer.json")
    loaded.no_padding()
    loaded.enable_truncation(limit)
    return loaded


def sorted_batches(encoder: Any, texts: Sequence[str], size: int) -> list[list[Tokens]]:
    rows = sorted((encoding.ids for encoding in encoder.encode_batch_fast(texts)), key=len)
    return [rows[i:i + size] for i in range(0, len(rows), size)]


def padded(rows: Sequence[Tokens], value: int = 0, left: bool = False) -> list[Tokens]:
    width = max(map(len, rows))
    fills = ([value] * (width - len(row)) for row in rows)
    return [fill + row if left else row + fill for row, fill in zip(rows, fills)]


def tensors(rows: Sequence[Tokens], convert: Callable[[Any], Any], left: bool = False) -> dict[str, Any]:
    mask = [[1] * len(row) for row in rows]
    return {"input_ids": convert(padded(rows, left=left)), "attention_mask": convert(padded(mask, left=left))}


def pytorch() -> Any:
    import torch

    torch.set_flush_denormal(True)
    torch.set_num_threads(1)
    return torch


def load(name: str) -> Any:
    import transformers

    kind = {SMOLLM: "AutoModelForCausalLM", MINILM: "AutoModel"}.get(name, "AutoModelForSeq2SeqLM")
    has_bf16 = "bf16" in pathlib.Path("/proc/cpuinfo").read_text()  # Without such instructions, it is far slower.
    dtype = pytorch().bfloat16 if has_bf16 else pytorch().float32
    return getattr(transformers, kind).from_pretrained(local(name), dtype=dtype).eval()


def ct2_directory(name: str) -> str:
    return "ct2-" + name.split("/")[1]


def convert_to_ct2(name: str) -> None:
    import ctranslate2

    if not os.path.exists(ct2_directory(name)):
        ctranslate2.converters.TransformersConverter(local(name)).convert(ct2_directory(name))


def ct2(kind: str, name: str) -> tuple[Any, Callable[[Sequence[str]], list[list[str]]]]:
    """Returns a model of CTranslate2, and a function from texts to its inputs."""
    sys.modules.update(dict.fromkeys(["torch", "transformers"]))  # type: ignore[arg-type]  # Only converters need them.
    import ctranslate2

    model = getattr(ctranslate2, kind)(ct2_directory(name), compute_type="float32", intra_threads=1)
    encoder = tokenizer(name)
    return model, lambda texts: [encoding.tokens for encoding in encoder.encode_batch(texts)]


def hf_generate(name: str, texts: Sequence[str], batch: int, limit: int = 512, **options: Any) -> Work:
    torch, model, encoder = pytorch(), load(name), tokenizer(name, limit)
    return lambda: [model.generate(**tensors(rows, torch.tensor, left=name == SMOLLM), pad_token_id=0, **options)
                    for rows in sorted_batches(encoder, texts, batch)]


def hf_rank(rows: Sequence[tuple[str, list[str]]], prompt_length: int) -> Work:
    """Encodes each source once, and scores all of its candidates in one masked sequence."""
    torch, model, encoder = pytorch(), load(T5), tokenizer(T5)
    torch.set_grad_enabled(False)

    def score(source: str, candidates: list[str]) -> Any:
        ids = torch.tensor([[0] * prompt_length + encoder.encode(source).ids])
        memory = model.encoder(input_ids=ids).last_hidden_state
        targets = [encoding.ids for encoding in encoder.encode_batch_fast(candidates)]
        shifted = torch.tensor([[token for target in targets for token in [0, *target[:-1]]]])
        owner = torch.tensor([i for i, target in enumerate(targets) for _ in target])
        mask = torch.where((owner[:, None] == owner[None]).tril(), 0, -1e9).to(model.dtype)[None, None]
        logits = model(encoder_outputs=(memory,), decoder_input_ids=shifted, decoder_attention_mask=mask,
                       use_cache=False).logits
        labels = torch.tensor([token for target in targets for token in target])
        return torch.nn.functional.cross_entropy(logits[0], labels, reduction="none")

    return lambda: [score(*row) for row in rows]


def convert_to_onnx() -> None:
    """Writes MiniLM with ONNX Runtime's fused operators."""
    if os.path.exists("minilm.onnx"):
        return
    import torch
    import transformers
    from onnxruntime.transformers import optimizer

    class Hidden(torch.nn.Module):
        def __init__(self) -> None:
            super().__init__()
            self.model = transformers.AutoModel.from_pretrained(local(MINILM), attn_implementation="eager")

        def forward(self, input_ids: Any, attention_mask: Any) -> Any:
            return self.model(input_ids=input_ids, attention_mask=attention_mask).last_hidden_state

    sample = tensors([[1, 2, 3], [1, 2]], torch.tensor)
    torch.onnx.export(Hidden().eval(), tuple(sample.values()), "raw.onnx", input_names=list(sample),
                      dynamic_axes={name: {0: "batch", 1: "length"} for name in sample}, dynamo=False)
    optimizer.optimize_model("raw.onnx", "bert", 12, 384).save_model_to_file("minilm.onnx")


def onnx_encoder() -> Encoder:
    import numpy
    import onnxruntime

    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1
    session = onnxruntime.InferenceSession("minilm.onnx", options)
    return lambda rows: session.run(None, tensors(rows, numpy.array))[0].mean(1)


def hf_encoder(compiled: bool = False) -> Encoder:
    torch, model = pytorch(), load(MINILM)
    torch.set_grad_enabled(False)
    if compiled:
        model = torch.compile(model, dynamic=True)
    return lambda rows: model(**tensors(rows, torch.tensor)).last_hidden_state.mean(1).float().numpy()


def embed(encode: Encoder, texts: Sequence[str], batch: int) -> Callable[[], list[Any]]:
    encoder = tokenizer(MINILM, 256)
    return lambda: [encode(rows) for rows in sorted_batches(encoder, texts, batch)]


def fit_head(encode: Encoder, rows: Sequence[Sequence[str]]) -> Work:
    """Embeds texts and fits one logistic regression, whereas dpt also cross-validates its penalty."""
    import numpy
    from sklearn.linear_model import LogisticRegression

    encoder = tokenizer(MINILM, 256)
    texts, labels = zip(*sorted(rows, key=lambda row: len(encoder.encode(row[0]).ids)))
    features = embed(encode, texts, 64)
    return lambda: LogisticRegression(max_iter=200).fit(numpy.concatenate(features()), labels)


def hf_train(name: str, method: str, settings: dict[str, Any], batches: Sequence[Sequence[Any]],
             compiled: bool = False) -> Work:
    """PEFT's prefixes skip T5's encoder, so a prompt at the input stands in for every kind of prompt."""
    import peft

    torch, model = pytorch(), load(name).requires_grad_(method == "ft")
    if method == "lora":
        lora = peft.LoraConfig(r=8, target_modules="all-linear")
        model = peft.get_peft_model(model, lora, autocast_adapter_dtype=False)
    elif method != "ft":
        prompt = peft.PromptTuningConfig(task_type="SEQ_2_SEQ_LM", num_virtual_tokens=settings["prompt_length"],
                                         num_transformer_submodules=1)
        model = peft.get_peft_model(model, prompt)
    parameters = [p for p in model.eval().parameters() if p.requires_grad]
    optimizer = torch.optim.AdamW(parameters, lr=1e-5, fused=True)
    if compiled:
        model = torch.compile(model, dynamic=True)

    def train() -> None:
        for batch in batches:
            labels = torch.tensor(padded([example["target"] for example in batch], IGNORED))
            sources = tensors([example["source"] for example in batch], torch.tensor)
            model(**sources, labels=labels, use_cache=False).loss.backward()
            torch.nn.utils.clip_grad_norm_(parameters, 1)
            optimizer.step()
            optimizer.zero_grad(set_to_none=False)

    return train


def first_step(name: str, path: str) -> None:
    """Tokenizes a file, and computes the gradient of one example."""
    import peft

    torch = pytorch()
    prompt = peft.PromptTuningConfig(task_type="SEQ_2_SEQ_LM", num_virtual_tokens=20, num_transformer_submodules=1)
    model = peft.get_peft_model(load(name), prompt)
    with open(path) as lines:
        first = tokenizer(name, 256).encode_batch_fast(lines.readlines())[0].ids
    model(input_ids=torch.tensor([first]), labels=torch.tensor([[5, 1]])).loss.backward()


def translate_once(name: str, text: str) -> None:
    model, pieces = ct2("Translator", name)
    model.translate_batch(pieces([text]), beam_size=1)


def merge_lora(adapter: str) -> None:
    import peft

    peft.AutoPeftModelForSeq2SeqLM.from_pretrained(adapter).merge_and_unload().save_pretrained("merged-peft")


def exported_loader(adapter: str, texts: list[str], dtype: str) -> Work:
    import transformers

    config = transformers.AutoConfig.from_pretrained(adapter, trust_remote_code=True)
    model = config.load_model(dtype=getattr(pytorch(), dtype))
    return lambda: model.predict(texts)


def peft_generate(adapter: str, texts: list[str], new_tokens: int) -> Work:
    import peft

    torch, encoder = pytorch(), tokenizer(T5)
    model = peft.AutoPeftModelForSeq2SeqLM.from_pretrained(adapter, dtype=torch.bfloat16).eval()
    return lambda: [model.generate(**tensors(rows, torch.tensor), max_new_tokens=new_tokens)
                    for rows in sorted_batches(encoder, texts, 32)]


if __name__ == "__main__":  # This calls one function in a process of its own.
    globals()[sys.argv[1]](*sys.argv[2:])
