#!/usr/bin/env python3
"""Writes published.json: digests of what Transformers renders with the chat templates in TRL's wheel.

Usage: make_published.py WHEEL
"""

import datetime
import hashlib
import json
import pathlib
import sys
import types
import zipfile

from transformers.utils import chat_template_utils

from parity.check_templates import CONVERSATIONS

HERE = pathlib.Path(__file__).resolve().parent
TEMPLATES = """cohere deepseek_r1_distill gemma3 glm4moe gptoss llama3 llama3_1 llama3_2 mistral phi4 qwen2_5 qwen3
    qwen3_coder smollm2""".split()
SHARED = dict(bos_token="<s>", eos_token="</s>", add_generation_prompt=True, tools=None)


def digest(template, variables):
    try:
        text = chat_template_utils._compile_jinja_template(template).render(**variables)
    except Exception:
        return "error"
    return hashlib.sha256(text.encode()).hexdigest()[:16]


chat_template_utils.datetime = types.SimpleNamespace(now=lambda: datetime.datetime(2024, 7, 6))
wheel = zipfile.ZipFile(sys.argv[1])
conversations = {name: SHARED | row for name, row in CONVERSATIONS.items()}
digests = {}
for template in TEMPLATES:
    source = wheel.read(f"trl/chat_templates/{template}.jinja").decode()
    digests[template] = {name: digest(source, variables) for name, variables in conversations.items()}
(HERE / "published.json").write_text(json.dumps(dict(Conversations=conversations, Digests=digests)) + "\n")
