#!/bin/sh
# Generate a small sentiment task with three labels in a directory: one CSV file per split, and a
# task config.
#
#     sh docs/examples/comments.sh DIRECTORY
set -eu
mkdir -p "$1"
cd "$1"
awk 'BEGIN {
  srand(1)
  split("Ada,Bea,Cleo,Dora,Eve,Fay,Abe,Bob,Carl,Dan,Eli,Finn", name, ",")
  split("sang,fell,won,left,slept,ran,danced,moved,quit,hid", deed, ",")
  split("knows that,saw that,found out that;lied that,pretends that,falsely said that;" \
    "hopes that,asks if,wonders if", words, ";")
  split("positive,negative,neutral", label, ",")
  for (i = 0; i < 720; i++) {
    file = i < 600 ? "train.csv" : i < 660 ? "val.csv" : "test.csv"
    if (i == 0 || i == 600 || i == 660) print "comment,about,sentiment" > file
    k = 1 + int(3 * rand())
    split(words[k], word, ",")
    about = name[1 + int(6 * rand())] " " deed[1 + int(10 * rand())]
    printf "%s %s %s.,%s,%s\n", name[7 + int(6 * rand())], word[1 + int(3 * rand())], about,
      about, label[k] > file
  }
}'
cat >comments.toml <<'END'
name = "comments"
source = "comment: {comment} about: {about}"
answer = "sentiment"
labels = ["positive", "negative", "neutral"]
END
