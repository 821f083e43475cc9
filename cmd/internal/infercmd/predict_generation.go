package infercmd

import (
	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/pipeline"
)

// generationFlags are the flags for how outputs are chosen.
type generationFlags struct {
	model.Search
	earlyStopping string
}

func (f *generationFlags) bind(cmd *cli.Command) {
	f.Search = model.DefaultSearch()
	f.earlyStopping = f.EarlyStopping
	g := cmd.Group("Search, as in Transformers' generate, where the answer is a text")
	g.Int(&f.Beams, "num-beams", "keep the `N` best beginnings of an output; 1 is greedy", cli.AtLeast(1))
	g.Float(&f.LengthPenalty, "length-penalty", "of beams: above 0 favours long outputs, below 0 short ones")
	g.Choice(&f.earlyStopping, "early-stopping", "whether a search ends with as many whole outputs as beams",
		"false", "true", "never")
	g.Bool(&f.Sample, "do-sample", "draw each token at random")
	g.Float(&f.Temperature, "temperature", "of draws: below 1 favours probable tokens", cli.MoreThan(0.0))
	g.Int(&f.TopK, "top-k", "draw among the `N` most probable tokens; 0 is all", cli.AtLeast(0))
	g.Float(&f.TopP, "top-p", "draw among the fewest tokens that together have the probability `P`")
	g.Uint64(&f.Seed, "seed", "of draws: the same seed gives the same output to the same text; 0 draws anew each time")
}

// search returns what the flags ask for; nil is greedy.
func (f *generationFlags) search(cmd *cli.Command) (pipeline.GenerationConfig, error) {
	stop := pipeline.EarlyStopping(f.earlyStopping)
	cfg := pipeline.GenerationConfig{
		NumBeams:      ifSet(cmd, "num-beams", &f.Beams),
		LengthPenalty: ifSet(cmd, "length-penalty", &f.LengthPenalty),
		EarlyStopping: ifSet(cmd, "early-stopping", &stop),
		DoSample:      ifSet(cmd, "do-sample", &f.Sample),
		Temperature:   ifSet(cmd, "temperature", &f.Temperature),
		TopK:          ifSet(cmd, "top-k", &f.TopK),
		TopP:          ifSet(cmd, "top-p", &f.TopP),
		Seed:          ifSet(cmd, "seed", &f.Seed),
	}
	if _, err := cfg.Search(); err != nil {
		return cfg, cmd.Usagef("%s", err)
	}
	return cfg, nil
}

// ifSet is the value of a flag that has one; else nil.
func ifSet[T any](cmd *cli.Command, name string, value *T) *T {
	if cmd.Changed(name) {
		return value
	}
	return nil
}
