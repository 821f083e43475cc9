// Package infercmd implements the inference commands: eval, predict, score, serve and tokenize.
package infercmd
