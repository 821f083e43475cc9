#!/bin/sh
# Download a sentence encoder and Banking77, train an intent classifier, and evaluate it.
# Run this from the directory that contains bin/dpt. docs/tutorial.md explains each command.
set -eux
bin/dpt data get mteb/banking77 --out runs/banking77
bin/dpt train --data runs/banking77 --text-column text --label-column label_text \
    --out runs/intents
bin/dpt eval runs/intents --data runs/banking77 --split test
