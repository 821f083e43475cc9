"""Runs the code in the model cards of the directories that check_cards.py has prepared."""

import json
import pathlib
import re
import shutil
import sys
import tempfile
import traceback
import unittest
import warnings

import safetensors.torch
import torch
import transformers

import common_calls

TOLERANCE = 1e-4
expect = unittest.TestCase()


def run_card(adapter, name):
    """Executes the card's code as printed, and returns its variables."""
    code = re.search(r"```python\n(.*?)```", (adapter / "README.md").read_text(), re.S)[1]
    exec(code.replace("ADAPTER", str(name)), variables := {})
    return variables


def compare(expected, actual):
    """Returns the largest difference between probabilities."""
    error = 0
    for want, got in zip(expected, actual, strict=True):
        if isinstance(want, str):
            # Random weights generate invalid UTF-8, of which dpt replaces each run with one character.
            expect.assertEqual(want, re.sub("\ufffd+", "\ufffd", got))
            continue
        expect.assertEqual(want["label"], got["label"])
        expect.assertEqual(want.get("labels"), got.get("labels"))
        for label, probability in want["probabilities"].items():
            expect.assertAlmostEqual(probability, got["probabilities"][label], delta=TOLERANCE)
            error = max(error, abs(probability - got["probabilities"][label]))
    return error


def predict(card, rows, **options):
    if "predict" not in card:
        return card["model"].predict(rows, **options)  # This pads batches.
    if not card["labels"]:
        return [card["predict"](**row, **options) for row in rows]
    return [{"label": card["predict"](**row),
             "probabilities": dict(zip(card["labels"], card["probabilities"](**row).tolist()))} for row in rows]


def check_padded_peft(card, rows, expected):
    """Generates a padded batch with a PEFT adapter, which its card does not."""
    model, tokenizer = card["model"], card["tokenizer"]
    seq2seq = model.config.is_encoder_decoder
    if not seq2seq and model.active_peft_config.is_prompt_learning:
        return  # PEFT puts the padding between the prompt and the text, as the card warns.
    ids = [torch.as_tensor(card["encode"](row)).flatten() for row in rows]
    pad = lambda x: torch.nn.utils.rnn.pad_sequence(x, batch_first=True, padding_side="right" if seq2seq else "left")
    output = model.generate(input_ids=pad(ids), attention_mask=pad([torch.ones_like(x) for x in ids]), do_sample=False,
                            repetition_penalty=1.0, max_new_tokens=int(card["metadata"]["max_target_length"]))
    start = 0 if seq2seq else max(map(len, ids))
    compare(expected, tokenizer.batch_decode(output[:, start:], skip_special_tokens=True))


def check_standard_calls(card, adapter, rows, expected):
    """Passes raw text to generate, or to a pipeline."""
    model, tokenizer = card["model"], card["tokenizer"]
    if isinstance(expected[0], str):
        output = model.generate(**tokenizer([row["text"] for row in rows], padding=True, return_tensors="pt"))
        plain = [re.sub(r"<extra_id_\d+>", "", text) for text in expected]
        compare(plain, tokenizer.batch_decode(output, skip_special_tokens=True))
    elif hasattr(model, "head"):
        classify = transformers.pipeline("text-classification", str(adapter), trust_remote_code=True, top_k=None)
        texts = [{"text": row["text"], "text_pair": row["other"]} if "other" in row else row["text"] for row in rows]
        for want, got in zip(expected, classify(texts, batch_size=2 if tokenizer.pad_token else 1), strict=True):
            for entry in got:
                expect.assertAlmostEqual(want["probabilities"][entry["label"]], entry["score"], delta=TOLERANCE)


def check_saved_by_peft(card, adapter):
    """PEFT drops the metadata, so the card's code no longer knows the template."""
    with tempfile.TemporaryDirectory() as saved:
        card["model"].save_pretrained(saved)
        card["tokenizer"].save_pretrained(saved)
        expect.assertRaisesRegex(ValueError, "dropped the adapter's task", run_card, adapter, saved)


def edit_json(path, edit):
    value = json.loads(path.read_text())
    edit(value)
    path.write_text(json.dumps(value))


def change_base(adapter):
    base = shutil.copytree(json.loads((adapter / "config.json").read_text())["base_model"], adapter / "base")
    tensors = safetensors.torch.load((base / "model.safetensors").read_bytes())
    safetensors.torch.save_file({name: 1.05 * x for name, x in tensors.items()}, base / "model.safetensors")
    edit_json(adapter / "config.json", lambda config: config.update(base_model=str(base)))


def ignore_prompts(adapter):
    """Has the effect of a version of Transformers that bypasses the module's attention."""
    edit_json(adapter / "config.json", lambda config: config.update(prompt_layers=None))


def change_tokenizer(adapter):
    edit_json(adapter / "tokenizer_config.json", lambda config: config.update(do_lower_case=True))


FAULTS = {"v10-layers-text": [change_base, ignore_prompts], "roberta-layers-single": [change_base, ignore_prompts],
          "cased-head-single": [change_tokenizer], "flan-t5-small-layers-text": [ignore_prompts],
          "e5-small-v2-layers-single": [ignore_prompts]}


COMMON_CALLS = {"bert-layers-single", "roberta-layers-single", "mpnet-layers-single", "cased-head-single",
                "cleaning-layers-text", "flan-t5-small-layers-text", "flan-t5-base-layers-text",
                "t5-small-layers-text", "e5-small-v2-layers-single"}


def check(directory):
    adapter = directory / "run/adapter"
    expected = json.loads((directory / "expected.json").read_text())
    rows, predictions = expected["rows"], expected["predictions"]

    card = run_card(adapter, adapter)
    error = compare(predictions, predict(card, rows))
    if "beams" in expected:
        compare(expected["beams"], predict(card, rows[:4], num_beams=3))
    if "predict" not in card:
        check_standard_calls(card, adapter, rows[:4], predictions[:4])
        with expect.assertRaisesRegex(ValueError, "trust_remote_code"):
            transformers.AutoTokenizer.from_pretrained(adapter, trust_remote_code=False)
    elif "beams" in expected:
        check_padded_peft(card, rows[:4], predictions[:4])

    if directory.name == "v10-lora-rank":
        check_saved_by_peft(card, adapter)

    compare(predictions[:1], predict(run_card(adapter, "test/" + directory.name), rows[:1]))

    for inject in FAULTS.get(directory.name, []):
        with tempfile.TemporaryDirectory() as temporary:
            inject(copy := shutil.copytree(adapter, pathlib.Path(temporary) / "adapter"))
            with expect.assertRaisesRegex(RuntimeError, "does not match the probe", msg=inject.__name__):
                run_card(copy, copy)

    result = f"{len(rows)} predictions are equal" + (f", with probabilities within {error:.0e}" if error else "")
    if directory.name in COMMON_CALLS:
        with torch.no_grad():
            result += common_calls.check(adapter, card["model"], card["tokenizer"])
    return result


def main():
    torch.set_num_threads(1)
    warnings.simplefilter("ignore")
    transformers.logging.set_verbosity_error()
    transformers.logging.disable_progress_bar()
    failed = False
    for directory in map(pathlib.Path, sys.argv[1:]):
        try:
            result = check(directory)
        except Exception:
            result = "FAILED\n" + traceback.format_exc()
            failed = True
        print(f"Transformers {transformers.__version__}, {directory.name}: {result}", flush=True)
    return failed


if __name__ == "__main__":
    sys.exit(main())
