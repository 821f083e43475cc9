"""Compares an adapter that is loaded in half precision with float32, beside its base model.

Usage: half_precision.py ADAPTER_DIR FILE.jsonl [--rows N]

Each line of the file has the keys "source" and "target". The script prints a Markdown row for each
model and dtype. The error is the relative L2 error of the targets' logits, or of an encoder's hidden
states. The control rounds only the weights and computes in float32, so it shows how sensitive the
model itself is.
"""

import argparse
import json
import pathlib

import peft
import torch
import transformers


def seq2seq_logits(model, tokenizer, row):
    return model(**tokenizer(row["source"], text_target=row["target"], return_tensors="pt")).logits[0]


def reply_logits(model, tokenizer, row):
    messages = [{"role": "user", "content": row["source"]}]
    prompt = tokenizer.apply_chat_template(messages, add_generation_prompt=True, tokenize=False)
    source, target = (tokenizer.encode(text, add_special_tokens=False) for text in (prompt, row["target"]))
    ids = torch.tensor([source + target])
    return model(input_ids=ids, attention_mask=torch.ones_like(ids)).logits[0, -len(target) - 1 :]


def hidden_states(model, tokenizer, row):
    encoder = model.encoder if hasattr(model, "head") else model
    return encoder(tokenizer(row["source"], return_tensors="pt").input_ids)[0][0]


def describe(adapter):
    """Returns the base model's name, its class, the adapter's class, and a function of their outputs."""
    if not (adapter / "config.json").exists():
        base = json.loads((adapter / "adapter_config.json").read_text())["base_model_name_or_path"]
        return base, transformers.AutoModelForCausalLM, peft.AutoPeftModelForCausalLM, reply_logits

    config = json.loads((adapter / "config.json").read_text())
    if "AutoModelForSeq2SeqLM" in config["auto_map"]:
        seq2seq = transformers.AutoModelForSeq2SeqLM
        return config["base_model"], seq2seq, seq2seq, seq2seq_logits
    return config["base_model"], transformers.AutoModel, transformers.AutoModelForSequenceClassification, hidden_states


def relative_error(got, want):
    return f"{(got - want).norm() / want.norm():.1e}"


def divergence(got, want):
    """Returns the mean KL divergence per token in nats, and how often the most likely token differs."""
    got, want = got.log_softmax(1), want.log_softmax(1)
    mean = (want.exp() * (want - got)).sum(1).mean()
    return [f"{mean:.1e}", f"{(got.argmax(1) != want.argmax(1)).sum()} of {len(want)}"]


@torch.no_grad()
def main(args):
    rows = [json.loads(line) for line in args.data.read_text().splitlines()[: args.rows]]
    base, base_class, adapter_class, outputs_of = describe(args.adapter)
    tokenizer = transformers.AutoTokenizer.from_pretrained(args.adapter, trust_remote_code=True)
    outputs = lambda model: torch.cat([outputs_of(model, tokenizer, row) for row in rows]).double()

    for name, path, auto_class in ("base", base, base_class), ("adapter", str(args.adapter), adapter_class):
        load = lambda dtype: auto_class.from_pretrained(path, dtype=dtype, trust_remote_code=name == "adapter")
        want = outputs(load(torch.float32))
        for dtype in "float16", "bfloat16":
            model = load(getattr(torch, dtype))
            got = outputs(model)
            control = outputs(model.float())
            cells = [base, dtype, name, relative_error(got, want), relative_error(control, want)]
            cells += ["", ""] if outputs_of is hidden_states else divergence(got, want)
            print("|", " | ".join(cells), "|", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("adapter", type=pathlib.Path, help="load the adapter directory that dpt wrote")
    parser.add_argument("data", type=pathlib.Path, help="read the rows from this file")
    parser.add_argument("--rows", type=int, default=32, help="use this many rows")
    main(parser.parse_args())
