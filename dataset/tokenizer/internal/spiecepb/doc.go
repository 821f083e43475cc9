// Package spiecepb defines the fields of a SentencePiece model file that the tokenizer reads.
package spiecepb

//go:generate protoc --go_out=. --go_opt=paths=source_relative spiece.proto
