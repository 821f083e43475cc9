"""Generates testdata/hub/*.json from published checkpoints, using Transformers in float64.

    python make_hub_goldens.py

Each file records the checkpoint's commit, token IDs, losses, the prompt gradient and greedy outputs.
"""

import json
import pathlib

import huggingface_hub
import torch
import transformers

import reference

MODELS = ["google-t5/t5-small", "google/flan-t5-small"]
FILES = ["config.json", "generation_config.json", "model.safetensors", "spiece.model", "tokenizer*.json"]
PROMPT_LENGTH, MAX_NEW_TOKENS = 2, 16
EXAMPLES = [
    ("translate English to German: The bridge opens at 7:45.", "Die Brücke öffnet um 7:45 Uhr."),
    ("sst2 sentence: a naïve but charming film — worth €12!", "positive"),
    ("question: Who feeds the cat? context: Mara feeds the cat, and Jon walks the dog.", "Mara"),
]


def golden(name):
    directory = pathlib.Path(huggingface_hub.snapshot_download(name, allow_patterns=FILES))
    tokenizer = transformers.AutoTokenizer.from_pretrained(directory)
    model = reference.load(directory, torch.float64)
    # These values are exact in float32. hub_test.go uses the same formula.
    index = torch.arange(PROMPT_LENGTH * model.config.d_model)
    prompt = ((index * 37 % 101 - 50).double() / 8).reshape(PROMPT_LENGTH, -1).requires_grad_()
    examples = []
    for source, target in EXAMPLES:
        source_ids, target_ids = tokenizer(source).input_ids, tokenizer(target).input_ids
        embeds = torch.cat([prompt, model.shared(torch.tensor(source_ids))])[None]
        loss = model(inputs_embeds=embeds, labels=torch.tensor([target_ids])).loss * len(target_ids)
        loss.backward()
        output = model.generate(inputs_embeds=embeds.detach(), max_new_tokens=MAX_NEW_TOKENS, do_sample=False)[0]
        examples.append({
            "source": source, "target": target, "source_ids": source_ids, "target_ids": target_ids,
            "loss": loss.item(),
            "output_ids": [i for i in output[1:].tolist() if i != tokenizer.eos_token_id],
            "output": tokenizer.decode(output, skip_special_tokens=True),
        })
    return {
        "model": f"{name}@{directory.name}", "transformers": transformers.__version__,
        "prompt_length": PROMPT_LENGTH, "max_new_tokens": MAX_NEW_TOKENS, "examples": examples,
        "gradient": [float(f"{g:.7g}") for g in prompt.grad.flatten().tolist()],
    }


def main():
    out = pathlib.Path(__file__).resolve().parents[4] / "model/parity/testdata" / "hub"
    out.mkdir(exist_ok=True)
    for name in MODELS:
        (out / f"{name.split('/')[1]}.json").write_text(json.dumps(golden(name)) + "\n")


if __name__ == "__main__":
    main()
