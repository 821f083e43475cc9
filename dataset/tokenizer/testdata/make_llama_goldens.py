#!/usr/bin/env python3
"""Writes llama.json: a small SentencePiece BPE in each layout, with the results of Transformers.

Run it in this directory.
"""

import json
import pathlib
import tempfile

import tokenizers
import transformers

TEXTS = ["", " ", "the lamp", " the  lamp is on\n", "<s>the</s> lamp</s>\nis", "é 東 🙂", "on<s>"]
MERGES = [["▁", "t"], ["h", "e"], ["▁t", "he"], ["▁", "▁"], ["a", "m"], ["l", "am"], ["▁", "lam"], ["o", "n"], ["i", "s"]]
SPECIAL = ["<unk>", "<s>", "</s>"]
PIECES = SPECIAL + [f"<0x{b:02X}>" for b in range(256)] + list("▁thelampisoné") + ["".join(m) for m in MERGES]

REPLACE = dict(type="Replace", pattern=dict(String=" "), content="▁")
NORMALIZED = dict(normalizer=dict(type="Sequence", normalizers=[dict(type="Prepend", prepend="▁"), REPLACE]))
METASPACE = dict(pre_tokenizer=dict(type="Metaspace", replacement="▁", prepend_scheme="first", split=False))
LAYOUTS = {
    "TinyLlama": (NORMALIZED, dict(tokenizer_class="LlamaTokenizer", legacy=False)),
    "legacy": (NORMALIZED, dict(tokenizer_class="LlamaTokenizer", legacy=True)),
    "no prefix": (METASPACE, dict(tokenizer_class="LlamaTokenizerFast", add_prefix_space=False)),
    "normalizer": (NORMALIZED, dict(tokenizer_class="PreTrainedTokenizerFast")),
    "metaspace": (METASPACE, dict(tokenizer_class="PreTrainedTokenizerFast")),
}

base = tokenizers.Tokenizer(tokenizers.models.BPE(
    {p: i for i, p in enumerate(PIECES)}, [tuple(m) for m in MERGES], byte_fallback=True, unk_token="<unk>"))
base.add_special_tokens(SPECIAL)
base.post_processor = tokenizers.processors.TemplateProcessing("<s> $A", special_tokens=[("<s>", 1)])
steps = tokenizers.decoders
base.decoder = steps.Sequence([steps.Replace("▁", " "), steps.ByteFallback(), steps.Fuse(), steps.Strip(" ", 1)])
shared = json.loads(base.to_str())

cases = []
for name, (layout, config) in LAYOUTS.items():
    config |= dict(bos_token="<s>", eos_token="</s>", unk_token="<unk>")
    with tempfile.TemporaryDirectory() as directory:
        pathlib.Path(directory, "tokenizer.json").write_text(json.dumps(shared | layout))
        pathlib.Path(directory, "tokenizer_config.json").write_text(json.dumps(config))
        pathlib.Path(directory, "config.json").write_text('{"model_type": "llama"}')
        tokenizer = transformers.AutoTokenizer.from_pretrained(directory)
    ids = [tokenizer.encode(text, add_special_tokens=False) for text in TEXTS]
    decoded = [tokenizer.decode(x, skip_special_tokens=True) for x in ids]
    cases.append(dict(name=name, layout=layout, config=config, ids=ids, decoded=decoded))

pathlib.Path("llama.json").write_text(json.dumps(dict(shared=shared, texts=TEXTS, cases=cases)) + "\n")
