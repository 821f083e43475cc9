package parity_test

import (
	"cmp"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"gonum.org/v1/gonum/floats"

	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/portable"
	"github.com/dptune/dpt/model/nn"
)

// searches is search.json.
type searches struct {
	MaxNewTokens int `json:"max_new_tokens"`
	Beams        []struct {
		Search  settings
		Outputs [][]int32 // nil if the output depends on rounding
	}
	Logits []float64
	Draws  []struct {
		Search        settings
		Probabilities []float64
	}
}

// settings holds the supported fields of Transformers' GenerationConfig.
type settings struct {
	NumBeams      int      `json:"num_beams"`
	LengthPenalty *float64 `json:"length_penalty"`
	EarlyStopping any      `json:"early_stopping"`
	Temperature   float64
	TopK          int     `json:"top_k"`
	TopP          float64 `json:"top_p"`
	nn.Constraints
}

// TestBeams compares beam search and the constraints with Transformers, batched together with
// greedy queries.
func TestBeams(t *testing.T) {
	for _, name := range tiny {
		t.Run(name, func(t *testing.T) {
			b := backbone(t, name)
			var in batch
			readJSON(t, name+"/batch.json", &in)
			var expected map[string]outcome
			readJSON(t, name+"/expected.json", &expected)
			var want searches
			readJSON(t, name+"/search.json", &want)

			var queries []model.Query
			var outputs [][]int32
			for i, p := range in.Pairs {
				queries = append(queries, model.Query{Source: p.Source, MaxNew: in.MaxNewTokens})
				outputs = append(outputs, expected["prompt"].Greedy[i])
				for _, beams := range want.Beams {
					s := model.DefaultSearch()
					s.Beams = beams.Search.NumBeams
					s.Constraints = beams.Search.Constraints
					if p := beams.Search.LengthPenalty; p != nil {
						s.LengthPenalty = *p
					}

					switch stop := beams.Search.EarlyStopping.(type) {
					case bool:
						s.EarlyStopping = map[bool]string{false: "false", true: "true"}[stop]
					case string:
						s.EarlyStopping = stop
					}

					queries = append(queries, model.Query{Source: p.Source, MaxNew: want.MaxNewTokens, Search: &s})
					outputs = append(outputs, beams.Outputs[i])
				}
			}

			soft := tensors(t, name+"/prompt.safetensors")("prompt", length, b.Dim())
			for i := range queries {
				queries[i].Adapter.Prompt = soft
			}

			replies, err := b.Infer(queries)
			require.NoError(t, err)
			compared := 0
			other := 0
			each := 1 + len(want.Beams)

			for i, r := range replies {
				if outputs[i] == nil {
					continue
				}
				compared++
				assert.Truef(t, slices.Equal(outputs[i], r.Output),
					"source %d, %+v: found %v, want %v", i/each, queries[i].Search, r.Output, outputs[i])
				if !slices.Equal(r.Output, outputs[i/each*each]) {
					other++
				}
			}

			assert.GreaterOrEqualf(t, compared, len(replies)*3/4,
				"%d of %d outputs are compared: too few", compared, len(replies))
			assert.GreaterOrEqual(t, other, 5, "outputs that differ from greedy search")
		})
	}
}

// The sampling distribution must match Transformers' logits warpers.
func TestSamplingDistribution(t *testing.T) {
	var want searches
	readJSON(t, "v10/search.json", &want)
	for _, draw := range want.Draws {
		s := draw.Search
		got := portable.Weights(want.Logits, &engine.Draw{Temperature: s.Temperature, TopK: s.TopK, TopP: s.TopP})
		floats.Scale(1/floats.Sum(got), got)

		for i := range got {
			assert.Equalf(t, cmp.Compare(draw.Probabilities[i], 0), cmp.Compare(got[i], 0),
				"%+v: token %d has probability %v, want %v", draw.Search, i, got[i], draw.Probabilities[i])
		}
		within(t, "probabilities", farthest(toFloat32(got), toFloat32(draw.Probabilities)), 1e-6)
	}
}

func toFloat32(x []float64) []float32 {
	y := make([]float32, len(x))
	for i, v := range x {
		y[i] = float32(v)
	}
	return y
}
