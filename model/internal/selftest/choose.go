package selftest

import (
	"fmt"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/portable"
	"github.com/dptune/dpt/model/nn"
)

// CheckChoose requires an engine to take the CPU's candidates from rows of random logits, for each kind
// of search.
func CheckChoose(e engine.Engine, vocabulary int) error {
	rows := []engine.Choice{
		{Best: 4, Forbidden: []int32{1}, Penalized: []int32{2, 0}},
		{Draw: &engine.Draw{Penalty: 1, Temperature: 2, TopP: 1, Seed: 1}},
		{Draw: &engine.Draw{Penalty: 2, Temperature: 1, TopK: 9, TopP: 0.8, Seed: 2}, Penalized: []int32{1}},
	}
	values := nn.RandomTensor(1, "logits", []int{len(rows), vocabulary}, 0, 1)
	drawn := rows[0].Candidates() // The candidates from here on have no logit.

	run := func(e engine.Engine) ([]engine.Candidate, error) {
		logits := e.NewWorkspace().Tensor(engine.Wide, len(rows), vocabulary)
		e.Upload(logits, values)
		candidates := make([]engine.Candidate, drawn+len(rows)-1)
		return candidates, e.Choose(candidates, logits, rows)
	}

	got, err := run(e)
	if err != nil {
		return fmt.Errorf("run Choose: %w", err)
	}
	cpu := portable.New[float32](1)
	defer cpu.Close()
	want, _ := run(cpu) // Only a device can fail.

	for i := range want {
		if got[i].Column != want[i].Column || i < drawn && got[i].Logit != want[i].Logit {
			return fmt.Errorf("the result of Choose is %v in candidate %d, but %v on the CPU", got[i], i, want[i])
		}
	}
	return nil
}
