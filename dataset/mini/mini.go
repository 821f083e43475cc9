// Package mini embeds a small synthetic data set for the eight SuperGLUE tasks, in SuperGLUE's file
// formats. It exists for the offline demo and for fast tests; scores on it say nothing about real
// data.
//
// Each task has at least 512 training, 256 validation and 256 test examples with balanced labels.
// A source has at most 160 bytes (220 for ReCoRD), because the embedded model is byte-level.
//
// # Provenance
//
// The files are frozen. They are the output of this package's generator at commit 3aa7d86 (seed
// 2023), and are covered by the project's license.
package mini

import (
	"archive/zip"
	_ "embed"
	"io/fs"
	"strings"
	"sync"
)

//go:embed data.zip
var archive string

// FS returns the data set: one directory per task, such as BoolQ, with train.jsonl, val.jsonl and
// an unlabeled test.jsonl.
func FS() fs.FS { return open() }

var open = sync.OnceValue(func() fs.FS {
	r, err := zip.NewReader(strings.NewReader(archive), int64(len(archive)))
	if err != nil {
		panic(err) // The archive is a compile-time constant.
	}
	return r
})
