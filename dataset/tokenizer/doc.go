// Package tokenizer implements the SentencePiece unigram model (Kudo, 2018), ByT5's byte-level
// vocabulary, BERT's WordPiece, and byte-level and SentencePiece BPE with chat templates.
//
// # Compatibility
//
// The tokenizer of an encoder, whose tokenizer.json puts a special token before the text, matches
// the tokenizers library, as does that of a decoder-only model. The rest of this section applies to
// T5.
//
// On text without special tokens, Encode matches SentencePiece 0.2.3, including on invalid UTF-8.
// As in Transformers' fast T5 tokenizer, special tokens are extracted first, and each segment
// between them is encoded separately with its own "▁" prefix. Decode matches Transformers'
// decode(skip_special_tokens=True), except that it keeps the unknown token.
//
// The fast tokenizer (Transformers 5.23, tokenizers 0.23) differs from SentencePiece in the
// following cases, in which this package follows SentencePiece:
//
//   - It normalizes each grapheme separately instead of applying the longest rule at each byte.
//     This affects characters with several combining marks.
//   - It sums scores per word in float64 instead of per text in float32, so it breaks ties
//     differently in about one of 1,000 random strings.
//   - It matches control symbols after normalization, so full-width "＜/s＞" becomes </s>.
//   - Its T5Tokenizer class splits words at U+0085, although AutoTokenizer does not.
//
// # Safety
//
// A Tokenizer is immutable and safe for concurrent use. Encode and Decode accept any input and run
// in linear time. Opening a corrupt or malicious file returns an error and uses memory proportional
// to its size. A chat template is a program, so each rendering has a budget of time and memory that
// depends only on the size of the conversation.
package tokenizer
