package nn

import (
	"slices"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/adapter"
)

// A source for a head may be a document: several windows, separated by tokenizer.WindowBreak. The
// network encodes each window on its own, with the adapter's prompts. The pooled windows are
// averaged by token count, and then pass through the dense layers and the normalization.
//
// Inference encodes one window per step. Training first runs inference on a document to find the
// gradient of the average, and then backpropagates each window like a short source. That costs a
// second forward pass, but no pass has to hold more than one window.

// windowedSource is the progress of a sequence through the windows of its source.
type windowedSource struct {
	pending [][]int32 // pending holds the windows that have not been encoded.
	tokens  int       // tokens is the total length of all windows.
	average []float64 // average holds the weighted sum of the encoded windows.
}

func newWindowedSource(source []int32) windowedSource {
	return windowedSource{pending: tokenizer.Windows(source), tokens: tokenizer.CountTokens(source)}
}

// longest returns the longest pending window.
func (s *windowedSource) longest() []int32 {
	return slices.MaxFunc(s.pending, func(a, b []int32) int { return len(a) - len(b) })
}

// share returns the weight of a window in the average.
func (s *windowedSource) share(window []int32) float64 {
	return float64(len(window)) / float64(s.tokens)
}

// add advances past the first pending window, given its pooled hidden states.
func (s *windowedSource) add(pooled []float64) {
	if s.average == nil {
		s.average = make([]float64, len(pooled))
	}

	share := s.share(s.pending[0])
	for j, v := range pooled {
		s.average[j] += float64(share * v)
	}
	s.pending = s.pending[1:]
}

// documentGradient is the gradient of a document's loss with respect to the average of its windows.
type documentGradient struct {
	source   windowedSource
	daverage []float64
}

// classifyDocuments handles the pairs of a call whose sources have several windows. It sets their
// losses, adds to the gradient of the head, and returns what remains to be backpropagated.
func (m *Model) classifyDocuments(w adapter.Weights, microBatches [][]Pair, losses [][]float64) (
	map[place]*documentGradient, error,
) {
	var places []place
	var sequences []*Sequence
	for i, pairs := range microBatches {
		for j, p := range pairs {
			if slices.Contains(p.Source, tokenizer.WindowBreak) {
				places = append(places, place{microBatch: i, index: j})
				sequences = append(sequences, m.newSequence(Query{Adapter: w, Source: p.Source}))
			}
		}
	}

	if sequences == nil {
		return nil, nil
	}
	if err := m.complete(sequences); err != nil {
		return nil, err
	}

	documents := map[place]*documentGradient{}
	for i, at := range places {
		pair := microBatches[at.microBatch][at.index]
		loss, daverage := m.headBackward(w.Head, sequences[i].windows.average, pair.Target, at.microBatch)
		losses[at.microBatch][at.index] = loss
		documents[at] = &documentGradient{newWindowedSource(pair.Source), daverage}
	}
	return documents, nil
}
