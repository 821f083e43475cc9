//go:build onednn && cgo

package model

import (
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/onednn"
)

// withoutONEDNN is appended to messages in builds without oneDNN.
const withoutONEDNN = ""

func onednnEngines() []builtin {
	return []builtin{{name: "onednn", dtypes: []string{f32, bf16},
		open: func(o Options, dtype string) (engine.Engine, error) {
			return onednn.New(onednn.Options{Threads: o.Threads, BF16: dtype == bf16})
		}}}
}
