package adapter

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/dptune/dpt/internal/gauss"
)

// MaxRank is the largest supported LoRA rank.
const MaxRank = 1024

// LoRA is a low-rank adaptation (Hu et al., 2022): the weight W of each module acts as
// W + (Alpha/Rank)·B·A. Models cache it by address, so it must not change after its first use.
type LoRA struct {
	Rank    int
	Alpha   float64
	Modules []Module
}

// Module holds the factors of one linear layer.
type Module struct {
	Name    string // name in Transformers, such as "encoder.block.0.layer.0.SelfAttention.q"
	Out, In int
	A       []float32 // row-major [rank, In]
	B       []float32 // row-major [Out, rank]
}

// Scale returns the factor of B·A.
func (l *LoRA) Scale() float32 { return float32(l.Alpha / float64(l.Rank)) }

// Merge returns weight [m.Out, m.In] plus the update of one of the modules.
func (l *LoRA) Merge(m Module, weight []float32) []float32 {
	merged := make([]float32, len(weight))
	update := make([]float64, m.In)
	for i := range m.Out {
		clear(update)
		for r, b := range m.B[i*l.Rank:][:l.Rank] {
			for j, a := range m.A[r*m.In:][:m.In] {
				update[j] += float64(float64(b) * float64(a))
			}
		}
		for j, u := range update {
			merged[i*m.In+j] = float32(float64(weight[i*m.In+j]) + float64(u*float64(l.Scale())))
		}
	}

	return merged
}

// Validate checks the shapes and that all values are finite. A nil LoRA is valid.
func (l *LoRA) Validate() error {
	if l == nil {
		return nil
	}
	if l.Rank < 1 || l.Rank > MaxRank || !(l.Alpha > 0 && l.Alpha < math.MaxFloat32) {
		return fmt.Errorf("LoRA has rank %d and alpha %v, want a rank of 1 to %d and a positive alpha",
			l.Rank, l.Alpha, MaxRank)
	}

	for _, m := range l.Modules {
		err := cmp.Or(checkTensor(m.Name+".lora_A", m.A, l.Rank*m.In), checkTensor(m.Name+".lora_B", m.B, m.Out*l.Rank))
		if err != nil {
			return err
		}
	}

	return nil
}

// AllLinear is the LoRA target that stands for every linear layer except lm_head, as in PEFT.
const AllLinear = "all-linear"

// LoRAConfig selects the modules and the rank of a LoRA. The flat parameters are A and then B of
// each module, in layer order. A nil config has no parameters.
type LoRAConfig struct {
	Rank    int      `json:"r"`
	Alpha   float64  `json:"lora_alpha"`
	Targets []string `json:"target_modules"` // suffixes of module names, such as "q"

	targeted []Module // set by Base.LoRA
}

// LoRA returns the config of a LoRA on the named modules of the encoder and, if decoder is set, of
// the decoder. As in PEFT, a target matches the last components of a module's name.
func (b Base) LoRA(rank int, alpha float64, targets []string, decoder bool) (*LoRAConfig, error) {
	modules := b.Encoder
	if decoder {
		modules = slices.Concat(b.Encoder, b.Decoder)
	}

	c := &LoRAConfig{Rank: rank, Alpha: alpha}
	var names []string
	matched := map[string]bool{}
	for _, m := range modules {
		last := m.Name[strings.LastIndexByte(m.Name, '.')+1:]
		if !slices.Contains(names, last) {
			names = append(names, last)
		}

		selected := false
		for _, target := range targets {
			if target != AllLinear && !strings.HasSuffix("."+m.Name, "."+target) {
				continue
			}
			matched[target] = true
			selected = true
			if target == AllLinear {
				target = last
			}
			if !slices.Contains(c.Targets, target) {
				c.Targets = append(c.Targets, target)
			}
		}

		if selected {
			c.targeted = append(c.targeted, m)
		}
	}

	for _, target := range targets {
		if !matched[target] {
			return nil, fmt.Errorf("the model has no LoRA target module %q, want %s or any of %s",
				target, AllLinear, strings.Join(names, ", "))
		}
	}

	if c.targeted == nil {
		return nil, errors.New("LoRA has no target modules, want at least one")
	}
	return c, (&LoRA{Rank: rank, Alpha: alpha}).Validate()
}

// modules returns the targeted modules without their factors.
func (c *LoRAConfig) modules() []Module {
	if c == nil {
		return nil
	}
	return c.targeted
}

// Size returns the number of parameters.
func (c *LoRAConfig) Size() (n int) {
	for _, m := range c.modules() {
		n += c.Rank * (m.In + m.Out)
	}
	return n
}

// View returns a LoRA that shares the first Size elements of params.
func (c *LoRAConfig) View(params []float32) *LoRA {
	if c == nil {
		return nil
	}

	l := &LoRA{Rank: c.Rank, Alpha: c.Alpha, Modules: slices.Clone(c.targeted)}
	for i := range l.Modules {
		m := &l.Modules[i]
		m.A = params[:c.Rank*m.In]
		params = params[c.Rank*m.In:]
		m.B = params[:c.Rank*m.Out]
		params = params[c.Rank*m.Out:]
	}

	return l
}

// Init returns PEFT's default initialization: A is uniform in ±1/√In, and B is zero.
func (c *LoRAConfig) Init(seed uint64) []float32 {
	params := make([]float32, c.Size())
	for _, m := range c.View(params).Modules {
		gauss.New(seed, "lora/"+m.Name).FillUniform(m.A, 1/math.Sqrt(float64(m.In)))
	}
	return params
}

// Flatten is the inverse of View. It fails unless l has the config's rank, alpha and modules.
func (c *LoRAConfig) Flatten(l *LoRA) (params []float32, err error) {
	want := c.modules()
	if l.Rank != c.Rank || l.Alpha != c.Alpha || len(l.Modules) != len(want) {
		return nil, fmt.Errorf("LoRA has rank %d, alpha %v and %d modules, want %d, %v and %d; "+
			"omit the rank, alpha and target modules to use its own",
			l.Rank, l.Alpha, len(l.Modules), c.Rank, c.Alpha, len(want))
	}

	for _, w := range want {
		i := slices.IndexFunc(l.Modules, func(m Module) bool { return m.Name == w.Name })
		if i < 0 || l.Modules[i].In != w.In || l.Modules[i].Out != w.Out {
			return nil, fmt.Errorf("LoRA has no module %s of shape [%d %d]", w.Name, w.Out, w.In)
		}
		params = append(params, l.Modules[i].A...)
		params = append(params, l.Modules[i].B...)
	}

	return params, nil
}
