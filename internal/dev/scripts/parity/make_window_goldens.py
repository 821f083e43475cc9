#!/usr/bin/env python3
"""Write the goldens of documents that span several windows, with PyTorch and PEFT in float64.

It reads the checkpoints that make_encoder_goldens.py creates. Each window is tokenized and encoded
on its own, and autograd differentiates the whole document at once.
"""

import json

import peft
import torch
from make_encoder_goldens import ALPHA, CLASSES, PROMPT_LENGTH, RANK, SAMPLES, TESTDATA, pattern
from sentence_transformers import SentenceTransformer

KINDS = ["bert", "mpnet", "xlm-roberta"]  # They pool the first token, the mean and the maximum.
WINDOW = 21
TEXTS = [
    "My card hasn't arrived yet, when will it come? The soup was cold. Nobody liked the dinner at all.",
    "ok",
    "Nobody liked the dinner at all. The soup was cold.",
]


def windows(st, text):
    """Returns the tokens of as few windows of about equal length as possible."""
    encode = lambda text: st.tokenizer(text, add_special_tokens=False)["input_ids"]
    prefix, tokens = encode(st.prompts.get(st.default_prompt_name, "")), encode(text)
    start, end = st.tokenizer("")["input_ids"]
    n = -(-len(tokens) // (WINDOW - 2 - len(prefix)))
    return [[start, *prefix, *tokens[len(tokens) * i // n : len(tokens) * (i + 1) // n], end] for i in range(n)]


def features(st, document, prompt):
    """Averages the pooled windows by token count, and applies the modules that follow the pooling."""
    model, average = st[0].auto_model, 0
    first = 0 if model.config.model_type == "bert" else 2
    for ids in map(torch.tensor, document):
        positions = torch.cat([torch.full([len(prompt)], first), first + torch.arange(len(ids))])
        embeddings = torch.cat([prompt, model.get_input_embeddings()(ids)])
        # Without a mask, Transformers takes repeated positions for the boundaries of packed sequences.
        mask = torch.ones_like(positions)[None]
        hidden = model(inputs_embeds=embeddings[None], position_ids=positions[None], attention_mask=mask)[0]
        pooled = st[1](dict(token_embeddings=hidden[:, len(prompt):], attention_mask=mask[:, len(prompt):]))
        average = average + pooled["sentence_embedding"] * len(ids) / sum(map(len, document))
    x = dict(sentence_embedding=average)
    for module in list(st)[2:]:
        x = module(x)
    return x["sentence_embedding"][0]


def golden(kind):
    st = SentenceTransformer(str(TESTDATA / "encoders" / kind), device="cpu").double().eval()
    model, rounded = st[0].auto_model, lambda x: [float(f"{v:.9g}") for v in x.tolist()]
    prompt = pattern((PROMPT_LENGTH, model.config.hidden_size), 512).double().requires_grad_()
    examples = [dict(text=text, windows=windows(st, text)) for text in TEXTS]
    for e in examples:
        e["features"] = rounded(features(st, e["windows"], prompt[:0]))

    targets = [n for n, m in model.named_modules() if isinstance(m, torch.nn.Linear) and "pooler" not in n]
    peft.inject_adapter_in_model(peft.LoraConfig(r=RANK, lora_alpha=ALPHA, target_modules=targets), model)
    lora, offset = [p for n, p in model.named_parameters() if "lora_" in n], 0
    for p in lora:
        p.data, offset = pattern(p.shape, 2048, offset).double(), offset + p.numel()
    head = pattern((CLASSES * (len(examples[0]["features"]) + 1),), 256).double().requires_grad_()
    for i, e in enumerate(examples):
        logits = head[:-CLASSES].view(CLASSES, -1) @ features(st, e["windows"], prompt) + head[-CLASSES:]
        loss = -logits.log_softmax(0)[i % CLASSES]
        loss.backward()
        e["loss"] = loss.item()
    parts = [prompt.grad.flatten(), torch.cat([p.grad.flatten() for p in lora]), head.grad]
    return dict(examples=examples, gradients=[rounded(part[:: len(part) // SAMPLES | 1]) for part in parts])


if __name__ == "__main__":
    torch.set_num_threads(1)
    goldens = {kind: golden(kind) for kind in KINDS}
    (TESTDATA / "encoders/windows.json").write_text(json.dumps(goldens, separators=(",", ":")) + "\n")
