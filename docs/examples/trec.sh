#!/bin/sh
# Download the TREC questions (Li and Roth, 2002), and write DIR/train.csv and DIR/test.csv with the
# columns text and label. trec.toml names the labels, and docs/tutorial.md trains on them.
#
#     trec.sh DIR
set -eu
dir=${1:?usage: trec.sh DIR}
commit=23c72429de5fb3d2f3da87bf2efb5559c15b78f7
source=https://raw.githubusercontent.com/AcademiaSinicaNLPLab/sentiment_dataset/$commit/data

mkdir -p "$dir"
for split in train test; do
  # Each line has a class index, a space and a question in Latin-1, which contains no double quote.
  curl --fail --silent --show-error --location --retry 5 --output "$dir/download" "$source/TREC.$split.all"
  {
    echo text,label
    iconv -f ISO-8859-1 -t UTF-8 "$dir/download" | sed -E 's/^([0-5]) (.*)$/"\2",\1/'
  } >"$dir/$split.csv"
  rm "$dir/download"
  echo "Wrote $dir/$split.csv."
done
