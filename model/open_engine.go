package model

import "github.com/dptune/dpt/model/engine"

// OpenEngine opens the engine that Open would select, without loading a model. The caller must
// close it.
func OpenEngine(o Options) (engine.Engine, error) {
	e, _, err := newEngine(o)
	return e, err
}
