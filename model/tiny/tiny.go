// Package tiny holds the embedded model: a T5 small enough to be part of the program, and
// pre-trained, so that a prompt has skills to build on.
//
// It is a T5 v1.1 (gated GELU, output projection of its own) of four encoder and two decoder
// layers, d_model 192, 2.9 million weights in bfloat16, with ByT5's byte-level vocabulary of 384,
// in the files and the layout that Transformers' save_pretrained writes.
//
// # Provenance
//
// The weights are frozen. They were pretrained from scratch on synthetic text that excludes the
// examples, formats and labels of package dataset/mini and of SuperGLUE, and are covered by the
// project's license. provenance.json names the commit and the command that rebuild them.
package tiny

import (
	"cmp"
	"embed"
	"io/fs"
	"sync"

	"github.com/dptune/dpt/model/checkpoint"
)

//go:embed data/config.json data/model.safetensors data/tokenizer_config.json
var data embed.FS

// FS returns the model directory: config.json, model.safetensors and
// tokenizer_config.json.
func FS() fs.FS {
	sub, err := fs.Sub(data, "data")
	if err != nil {
		panic(err) // "data" is a valid path, which is all that fs.Sub checks
	}
	return sub
}

// Name is what messages, logs and reports call the model, in the place of the directory that
// another model has.
const Name = "embedded"

var opened = sync.OnceValues(func() (*checkpoint.Model, error) { return checkpoint.OpenModelFS(FS(), Name) })

// NameOf is what messages, logs and reports call the model in a directory; "" is the embedded one.
func NameOf(dir string) string { return cmp.Or(dir, Name) }

// Open opens the embedded model. A process reads its weights and computes its digest once.
func Open() (*checkpoint.Model, error) {
	m, err := opened()
	if err != nil {
		return nil, err
	}
	return m.Reopen(m.Name()), nil
}
