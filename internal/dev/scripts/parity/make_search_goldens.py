"""Writes testdata/*/search.json: Transformers' outputs with beams and constraints, and its sampling
distributions, for the models of make_goldens.py.

    python make_search_goldens.py

Outputs that differ between float32 and float64 are omitted.
"""

import json
import pathlib

import torch
import transformers
from safetensors.torch import load_file
from transformers.generation import logits_process

HERE = pathlib.Path(__file__).resolve().parents[4] / "model/parity/testdata"
SEARCHES = [
    dict(num_beams=2),
    dict(num_beams=4, length_penalty=0.0),
    dict(num_beams=5, length_penalty=2.0, early_stopping=True),
    dict(num_beams=3, length_penalty=-1.0),
    dict(num_beams=3, length_penalty=1.5, early_stopping="never"),
    dict(num_beams=1, no_repeat_ngram_size=1),
    dict(num_beams=1, no_repeat_ngram_size=2, min_length=9),
    dict(num_beams=1, repetition_penalty=1.7),
    dict(num_beams=3, no_repeat_ngram_size=2),
    dict(num_beams=3, min_length=9, length_penalty=-1.0),
    dict(num_beams=3, min_new_tokens=9, length_penalty=-1.0),
    dict(num_beams=4, repetition_penalty=1.7, no_repeat_ngram_size=3, min_length=5),
]
DRAWS = [
    dict(temperature=1.0, top_k=50, top_p=1.0),
    dict(temperature=0.7, top_k=0, top_p=0.9),
    dict(temperature=2.0, top_k=5, top_p=0.5),
    dict(temperature=0.3, top_k=3, top_p=0.01),
]
LIMIT = 12


def main():
    for name in ("v10", "v11"):
        directory = HERE / name
        pairs = json.loads((directory / "batch.json").read_text())["pairs"]
        prompt = load_file(directory / "prompt.safetensors")["prompt"]
        outputs = [
            beams(directory, torch.float32, pairs, prompt, search) for search in SEARCHES
        ]
        exact = [beams(directory, torch.float64, pairs, prompt, search) for search in SEARCHES]
        found = [[ids if ids == other else None for ids, other in zip(*both)] for both in zip(outputs, exact)]
        logits = (torch.randn(40, generator=torch.Generator().manual_seed(3)) * 3).tolist()
        text = json.dumps(dict(
            transformers=transformers.__version__,
            max_new_tokens=LIMIT,
            beams=[dict(search=s, outputs=o) for s, o in zip(SEARCHES, found)],
            logits=logits,
            draws=[dict(search=s, probabilities=probabilities(logits, **s)) for s in DRAWS],
        ))
        (directory / "search.json").write_text(text + "\n")
        print(name, *(o for o in found), sep="\n  ")


def beams(directory, dtype, pairs, prompt, search):
    """The outputs without start token, </s> and padding."""
    model = transformers.T5ForConditionalGeneration.from_pretrained(directory, dtype=dtype).eval()
    outputs = []
    for pair in pairs:
        source = model.get_input_embeddings()(torch.tensor([pair["source"]]))
        embeddings = torch.cat([prompt[None].to(dtype), source], dim=1)
        with torch.inference_mode():
            ids = model.generate(inputs_embeds=embeddings, max_new_tokens=LIMIT, do_sample=False, use_cache=False,
                                 **search)[0, 1:].tolist()
        outputs.append(ids[: ids.index(1)] if 1 in ids else ids)
    return outputs


def probabilities(logits, temperature, top_k, top_p):
    """Returns the sampling probability of each token."""
    scores = torch.tensor([logits], dtype=torch.float64)
    scores = logits_process.TemperatureLogitsWarper(temperature)(None, scores)
    if top_k:
        scores = logits_process.TopKLogitsWarper(top_k)(None, scores)
    if top_p < 1:
        scores = logits_process.TopPLogitsWarper(top_p)(None, scores)
    return scores.softmax(-1)[0].tolist()


if __name__ == "__main__":
    main()
