package export

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/engine/portable"
	"github.com/dptune/dpt/model/nn"
)

// probeText has capitals, accents and Chinese characters, which a tokenizer's options affect.
const probeText = "The Café opens at 9:30, doesn't it? 你好"

// The probe is short, because every job computes it when it ends.
const probeSourceLength, probeTargetLength, probePromptLength = 6, 2, 2

// probe holds results that the module must reproduce when it loads.
type probe struct {
	Text   string  `json:"text"`
	Tokens []int32 `json:"tokens"` // Tokens is the encoding of Text, without special tokens.

	Source  []int32   `json:"source"`  // Source is nil if the model has not been run.
	Targets [][]int32 `json:"targets"` // Targets is nil for a head.
	// PromptLength is how many vectors of an input prompt the probe uses, unless there is a head. The
	// paper's 100 would multiply its cost.
	PromptLength int `json:"prompt_length,omitempty"`
	// Losses holds the summed cross-entropy of each target or class, in nats. It is nil if one of
	// them is not finite, and the module then refuses to load.
	Losses []float64 `json:"losses"`
	// Features is the input of a head, whose losses would hide errors if its weights are small.
	Features []float32 `json:"features"`
}

// run adds the model's results. It runs that in float32 without loading it, so it needs little memory.
func (p *probe) run(file adapter.File, tok tokenizer.Tokenizer, arch nn.Architecture, ckpt *checkpoint.Model) error {
	p.Source = tokenizer.EncodeTruncated(tok, probeText, probeSourceLength)
	if file.Head == nil {
		end := []int32{tok.EOSID()}
		p.Targets = [][]int32{end, slices.Concat(p.Tokens[:min(probeTargetLength, len(p.Tokens))], end)}

		p.PromptLength = min(file.Length, probePromptLength)
		file.Length = p.PromptLength
		file.Embeddings = file.Embeddings[:file.Length*file.Dim]
	}

	eng := portable.NewStreaming()
	defer eng.Close()
	network, err := nn.New(eng, arch, ckpt, nn.Options{NoAbsorption: true})
	if err != nil {
		return fmt.Errorf("load the model for the probe: %w", err)
	}

	replies, err := network.Infer([]nn.Query{{Adapter: file.Weights(), Source: p.Source, Targets: p.Targets}})
	if err := cmp.Or(eng.Err(), err); err != nil {
		return fmt.Errorf("run the probe: %w", err)
	}

	notFinite := func(x float64) bool { return math.IsNaN(x) || math.IsInf(x, 0) }
	if !slices.ContainsFunc(replies[0].Losses, notFinite) {
		p.Losses = replies[0].Losses
		for _, x := range replies[0].Features {
			p.Features = append(p.Features, float32(x))
		}
	}
	return nil
}
