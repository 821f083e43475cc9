"""Predicts with the PEFT model that a decoder-only model's card loads, as the card's text describes."""

import json
import re

import torch
from safetensors import safe_open


class Decoder:
    def __init__(self, card, adapter):
        self.model, self.tokenizer = card["model"], card["tokenizer"]
        with safe_open(adapter / "adapter_model.safetensors", "pt") as file:
            self.metadata = file.metadata()
        self.task = json.loads(self.metadata["tasks"])[0]

    def messages(self, row):
        fill = lambda match: row[match[1]] if match[1] else match[0][0]
        return [{"role": "user", "content": re.sub(r"\{\{|\}\}|\{([^{}]+)\}", fill, self.task["source"])}]

    def chat(self, messages, **options):
        return self.tokenizer.apply_chat_template(messages, return_dict=False, **options)

    def loss(self, messages, reply):
        """Returns the summed cross-entropy of a reply and the token that ends it."""
        prompt = self.chat(messages, add_generation_prompt=True)
        target = self.chat(messages + [{"role": "assistant", "content": reply}])[len(prompt) :]
        stops = torch.tensor(self.model.generation_config.eos_token_id).flatten().tolist()
        special = stops + self.tokenizer.all_special_ids
        end = next((i for i, token in enumerate(target) if token in special), len(target))
        endings = [token for token in target[end : end + 1] + [self.tokenizer.eos_token_id] if token in stops]
        target = target[:end] + endings[:1]

        ids = torch.tensor([prompt + target[:-1]])
        logits = self.model(input_ids=ids, attention_mask=torch.ones_like(ids)).logits[0, -len(target) :]
        return torch.nn.functional.cross_entropy(logits, torch.tensor(target), reduction="sum")

    def classify(self, row):
        labels = self.task["labels"]
        scores = torch.stack([-self.loss(self.messages(row), label["target"]) for label in labels])
        probabilities = dict(zip((label["name"] for label in labels), scores.softmax(0).tolist()))
        return {"label": max(probabilities, key=probabilities.get), "probabilities": probabilities}

    def generate(self, rows, **options):
        """Generates one batch, which is padded on the left."""
        ids = [torch.tensor(self.chat(self.messages(row), add_generation_prompt=True)) for row in rows]
        pad = lambda x: torch.nn.utils.rnn.pad_sequence(x, batch_first=True, padding_side="left")
        output = self.model.generate(
            input_ids=pad(ids), attention_mask=pad([torch.ones_like(x) for x in ids]), do_sample=False,
            repetition_penalty=1.0, max_new_tokens=int(self.metadata["max_target_length"]), **options)
        return self.tokenizer.batch_decode(
            output[:, max(map(len, ids)) :], skip_special_tokens=True, clean_up_tokenization_spaces=False)

    @torch.no_grad()
    def predict(self, rows, **options):
        if self.task.get("labels"):
            return [self.classify(row) for row in rows]
        return [self.generate([row], **options)[0] for row in rows]
