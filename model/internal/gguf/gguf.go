// Package gguf writes float32 models in version 3 of GGUF, the file format of llama.cpp and Ollama.
// See https://github.com/ggml-org/ggml/blob/master/docs/gguf.md.
package gguf

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/model/checkpoint"
)

// Architecture is a model family that llama.cpp implements.
type Architecture interface {
	// GGUF describes the model, and converts its float32 tensors, which have the names of Transformers
	// and a Compute function.
	GGUF(tensors []checkpoint.Tensor) File
}

// File is the content of a GGUF file.
type File struct {
	// Metadata holds values of the types string, bool, uint32, float32, []string, []int32 and
	// []float32.
	Metadata map[string]any
	Tensors  []checkpoint.Tensor // Tensors must be float32.
}

// These are the types of tokens in llama.cpp.
const (
	normalToken      = 1
	controlToken     = 3
	userDefinedToken = 4
	unusedToken      = 5
	byteToken        = 6
)

// SetTokenizer adds a BPE and its chat template. size is the number of the model's
// embeddings, and generation ends at the tokens in stop.
func (f *File) SetTokenizer(t tokenizer.Tokenizer, size int, stop []int32) error {
	bpe, ok := tokenizer.DescribeBPE(t)
	if !ok || len(bpe.Pieces) > size {
		return errors.New("the tokenizer is not one for this model")
	}

	// llama.cpp infers from the name of the pre-tokenizer whether whole words skip the merges.
	pre := map[string]string{"gpt2": "gpt-2", "smollm": "smollm", "llama3": "llama-bpe", "qwen": "qwen2"}[bpe.Splitter]
	if bpe.WholeWords != (pre == "llama-bpe") {
		return fmt.Errorf("llama.cpp has no %s tokenizer with ignore_merges %t; export for Transformers",
			pre, bpe.WholeWords)
	}

	kinds := slices.Repeat([]int32{normalToken}, len(bpe.Pieces))
	for id, special := range bpe.Added {
		kinds[id] = userDefinedToken
		if special {
			kinds[id] = controlToken
		}
	}

	for id := len(bpe.Pieces); id < size; id++ {
		bpe.Pieces = append(bpe.Pieces, fmt.Sprintf("[PAD%d]", id))
		kinds = append(kinds, unusedToken)
	}

	m := f.Metadata
	if bpe.Splitter == tokenizer.SentencePieceBPE {
		f.setSentencePiece(bpe, kinds)
	} else {
		m["tokenizer.ggml.model"] = "gpt2"
		m["tokenizer.ggml.pre"] = pre
		m["tokenizer.ggml.merges"] = bpe.Merges
	}
	m["tokenizer.ggml.tokens"] = bpe.Pieces
	m["tokenizer.ggml.token_type"] = kinds
	m["tokenizer.ggml.eos_token_id"] = uint32(t.EOSID())
	m["tokenizer.ggml.add_bos_token"] = bpe.AddBOS
	if bpe.BOS >= 0 {
		m["tokenizer.ggml.bos_token_id"] = uint32(bpe.BOS)
	}

	// The format has room for two more stop tokens. llama.cpp also recognizes common ones by name.
	others := slices.DeleteFunc(slices.Clone(stop), func(id int32) bool { return id == t.EOSID() })
	stopKeys := []string{"tokenizer.ggml.eot_token_id", "tokenizer.ggml.eom_token_id"}
	for i := range min(len(stopKeys), len(others)) {
		m[stopKeys[i]] = uint32(others[i])
	}

	if bpe.ChatTemplate != "" {
		m["tokenizer.chat_template"] = bpe.ChatTemplate
	}
	return nil
}

var bytePiece = regexp.MustCompile(`^<0x[0-9A-F]{2}>$`)

// setSentencePiece describes Llama 2's BPE, and marks its byte tokens in kinds. llama.cpp merges
// the pair whose result has the highest score, so the scores follow the order of the merges.
func (f *File) setSentencePiece(bpe tokenizer.BPE, kinds []int32) {
	ranks := map[string]int{}
	for rank, pair := range slices.Backward(bpe.Merges) {
		ranks[strings.Replace(pair, " ", "", 1)] = rank
	}

	scores := make([]float32, len(bpe.Pieces))
	for id, piece := range bpe.Pieces {
		scores[id] = -float32(ranks[piece])
		if bytePiece.MatchString(piece) {
			kinds[id] = byteToken
		}
	}

	f.Metadata["tokenizer.ggml.model"] = "llama"
	f.Metadata["tokenizer.ggml.scores"] = scores
	f.Metadata["tokenizer.ggml.add_space_prefix"] = bpe.AddSpace
}

// alignment is the format's default alignment of tensor data, in bytes.
const alignment = 32

func padding(size uint64) uint64 { return -size % alignment }

var le = binary.LittleEndian

// Write atomically writes the file. The output depends only on the content.
func (f *File) Write(path string) error {
	const version, typeF32 = 3, 0
	header := le.AppendUint32([]byte("GGUF"), version)
	header = le.AppendUint64(header, uint64(len(f.Tensors)))
	header = le.AppendUint64(header, uint64(len(f.Metadata)))
	for _, key := range slices.Sorted(maps.Keys(f.Metadata)) {
		header = appendString(header, key)
		header = appendValue(header, f.Metadata[key])
	}

	var offset uint64
	sizes := make([]uint64, len(f.Tensors))
	for i, t := range f.Tensors {
		header = appendString(header, t.Name)
		header = le.AppendUint32(header, uint32(len(t.Shape)))
		sizes[i] = 4
		for _, n := range slices.Backward(t.Shape) { // The fastest dimension comes first.
			header = le.AppendUint64(header, uint64(n))
			sizes[i] = sizes[i] * uint64(n)
		}
		header = le.AppendUint32(header, typeF32)
		header = le.AppendUint64(header, offset)
		offset += sizes[i] + padding(sizes[i])
	}

	return fsutil.WriteAtomic(path, func(w io.Writer) error {
		zeros := make([]byte, padding(uint64(len(header))))
		if _, err := w.Write(append(header, zeros...)); err != nil {
			return err
		}
		for i, t := range f.Tensors {
			if err := t.WriteData(w); err != nil {
				return err
			}
			if _, err := w.Write(make([]byte, padding(sizes[i]))); err != nil {
				return err
			}
		}
		return nil
	})
}

func appendString(b []byte, s string) []byte { return append(le.AppendUint64(b, uint64(len(s))), s...) }

// appendValue appends the type and the encoding of a metadata value.
func appendValue(b []byte, value any) []byte {
	const typeUint32, typeInt32, typeFloat32, typeBool, typeString, typeArray = 4, 5, 6, 7, 8, 9
	array := func(kind uint32, n int) []byte {
		header := le.AppendUint32(b, typeArray)
		header = le.AppendUint32(header, kind)
		return le.AppendUint64(header, uint64(n))
	}

	switch v := value.(type) {
	case uint32:
		return le.AppendUint32(le.AppendUint32(b, typeUint32), v)
	case float32:
		return le.AppendUint32(le.AppendUint32(b, typeFloat32), math.Float32bits(v))
	case string:
		return appendString(le.AppendUint32(b, typeString), v)
	case bool:
		b, _ = binary.Append(le.AppendUint32(b, typeBool), le, v) // The type has a fixed size.
	case []int32:
		b, _ = binary.Append(array(typeInt32, len(v)), le, v)
	case []float32:
		b, _ = binary.Append(array(typeFloat32, len(v)), le, v)
	case []string:
		b = array(typeString, len(v))
		for _, s := range v {
			b = appendString(b, s)
		}
	default:
		panic(fmt.Sprintf("gguf: metadata of type %T", value))
	}

	return b
}
