package adapter

import (
	"cmp"
	"fmt"
	"math"
	"slices"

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

// LoRAConfig determines the modules and shapes of a LoRA without access to the model. The flat
// parameters are A and then B of each module, in layer order. A nil config has no parameters.
type LoRAConfig struct {
	Rank    int      `json:"r"`
	Alpha   float64  `json:"lora_alpha"`
	Targets []string `json:"target_modules"` // last components of module names, such as "q"

	Dim           int `json:"d_model"`
	Inner         int `json:"inner_dim"` // num_heads·d_kv
	FF            int `json:"d_ff"`
	EncoderLayers int `json:"num_layers"`
	DecoderLayers int `json:"num_decoder_layers"` // 0 with a classification head
}

// modules returns the targeted modules without their factors.
func (c *LoRAConfig) modules() (list []Module) {
	if c == nil {
		return nil
	}
	add := func(prefix string, out, in int, names ...string) {
		for _, name := range names {
			if slices.Contains(c.Targets, name) {
				list = append(list, Module{Name: prefix + name, Out: out, In: in})
			}
		}
	}
	stack := func(name string, layers int, attentions ...string) {
		for i := range layers {
			for j, attention := range attentions {
				prefix := fmt.Sprintf("%s.block.%d.layer.%d.%s.", name, i, j, attention)
				add(prefix, c.Inner, c.Dim, "q", "k", "v")
				add(prefix, c.Dim, c.Inner, "o")
			}
			prefix := fmt.Sprintf("%s.block.%d.layer.%d.DenseReluDense.", name, i, len(attentions))
			add(prefix, c.FF, c.Dim, "wi", "wi_0", "wi_1")
			add(prefix, c.Dim, c.FF, "wo")
		}
	}
	stack("encoder", c.EncoderLayers, "SelfAttention")
	stack("decoder", c.DecoderLayers, "SelfAttention", "EncDecAttention")
	return list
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
	l := &LoRA{Rank: c.Rank, Alpha: c.Alpha, Modules: c.modules()}
	for i := range l.Modules {
		m := &l.Modules[i]
		m.A, params = params[:c.Rank*m.In], params[c.Rank*m.In:]
		m.B, params = params[:c.Rank*m.Out], params[c.Rank*m.Out:]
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
		return nil, fmt.Errorf("LoRA has rank %d, alpha %v and %d modules, want %d, %v and %d",
			l.Rank, l.Alpha, len(l.Modules), c.Rank, c.Alpha, len(want))
	}
	for _, w := range want {
		i := slices.IndexFunc(l.Modules, func(m Module) bool { return m.Name == w.Name })
		if i < 0 || l.Modules[i].In != w.In || l.Modules[i].Out != w.Out {
			return nil, fmt.Errorf("LoRA has no module %s of shape [%d %d]", w.Name, w.Out, w.In)
		}
		params = append(append(params, l.Modules[i].A...), l.Modules[i].B...)
	}
	return params, nil
}
