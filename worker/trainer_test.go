package worker

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/modeltest"
)

// A worker that ignored a newer coordinator's hyperparameter would compute another result.
func TestUnknownHyperparametersAreRejected(t *testing.T) {
	b, err := model.Open(modeltest.Dir(t), model.Options{Threads: 1})
	require.NoError(t, err)
	defer b.Close()
	for _, spec := range []*coordpb.TrainSpec{
		{Adapter: []byte(`{"method":"dpt"}`), Optimizer: []byte(`{"lr":1,"novel":1}`)},
		{Adapter: []byte(`{"method":"dpt","novel":1}`), Optimizer: []byte(`{"lr":1}`)},
		{Adapter: []byte(`{"method":"lora","lora":{"novel":1}}`), Optimizer: []byte(`{"lr":1}`)},
	} {
		_, err := newTrainer(&worker{backbone: b}, &coordpb.Welcome{Train: spec})
		assert.ErrorContainsf(t, err, `unknown field "novel"`, "%v, want an unknown field", spec)
	}
}
