package pipeline

import (
	"cmp"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/objective"
)

// Pair encodes raw texts for scoring, and reports whether either was truncated. If the adapter has
// a head, the target must be a label. A maximum length of 0 disables truncation.
func (p *Pipeline) Pair(source, target string, maxSource, maxTarget int) (_ model.Pair, truncated bool, _ error) {
	enc := p.pre.Encoder
	enc.MaxSource = maxSource
	enc.MaxTarget = maxTarget
	o := objective.New(p.schema.kind.Text(), enc, p.schema.Task, p.schema.Template)
	in := o.Source(dataset.Example{Source: source})
	out, err := o.ParseTarget(target)
	err = cmp.Or(in.Err, err)
	return model.Pair{Source: in.IDs, Target: out.IDs}, in.Truncated() || out.Truncated(), err
}
