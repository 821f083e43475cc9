package prompt

import (
	"fmt"
	"math"

	"github.com/dptune/dpt/internal/gauss"
)

// Prompt initialization strategies.
const (
	InitGaussian   = "gaussian"   // normal distribution
	InitUniform    = "uniform"    // uniform distribution
	InitVocabulary = "vocabulary" // embeddings of randomly sampled tokens
	InitLabels     = "labels"     // embeddings of the task's labels in the first prompt vectors
	InitText       = "text"       // embeddings of a text
	InitFile       = "file"       // a saved prompt
)

// allInits is for methods that can be initialized from arbitrary embeddings.
var allInits = []string{InitGaussian, InitUniform, InitVocabulary, InitLabels, InitText, InitFile}

// Initializer specifies initial parameters. They are derived from Embeddings (c×e) where possible
// and sampled otherwise. Exactly one of Std and Uniform must be positive.
type Initializer struct {
	Seed       uint64
	Std        float64   // standard deviation of a normal distribution around 0
	Uniform    float64   // a uniform distribution over [-Uniform, Uniform)
	Embeddings []float32 // a row per virtual token
	Scope      string    // distinguishes the random streams of several prompts
}

// Init returns the initial parameters. Each tensor has its own random stream, which depends only on
// the seed and the tensor's name and is identical on every platform.
//
//   - dpt: A and B are random, or the truncated SVD of Embeddings.
//   - pt: the embeddings are random, or Embeddings.
//   - respt: like pt, with PyTorch's default initialization for the MLP.
//   - svd: all tensors are random, with a positive diagonal. Embeddings is not supported.
func (c Config) Init(s Initializer) ([]float32, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}

	bad := func(v float64) bool { return math.IsNaN(v) || math.IsInf(v, 0) || v < 0 }
	if bad(s.Std) || bad(s.Uniform) || (s.Std > 0) == (s.Uniform > 0) {
		return nil, fmt.Errorf(
			"prompt: initial standard deviation is %v and uniform range is ±%v, want one positive and the other 0",
			s.Std, s.Uniform)
	}
	if s.Embeddings != nil && len(s.Embeddings) != c.Length*c.Dim {
		return nil, fmt.Errorf("prompt: initial embeddings have %d elements, want %d (%d×%d)",
			len(s.Embeddings), c.Length*c.Dim, c.Length, c.Dim)
	}

	params := make([]float32, c.Size())
	if err := find(c.Method).initialize(c, s, c.split(params)); err != nil {
		return nil, fmt.Errorf("prompt: %w", err)
	}
	return params, nil
}

func (s Initializer) stream(tensor string) *gauss.Source {
	return gauss.New(s.Seed, "prompt/"+s.Scope+tensor)
}

// sample fills a tensor from its random stream.
func (s Initializer) sample(tensor string, out []float32) {
	if s.Uniform > 0 {
		s.stream(tensor).FillUniform(out, s.Uniform)
		return
	}
	s.stream(tensor).Fill(out, s.Std)
}

// embeddings copies Embeddings to out, or samples out if Embeddings is nil.
func (s Initializer) embeddings(tensor string, out []float32) {
	if s.Embeddings != nil {
		copy(out, s.Embeddings)
		return
	}
	s.sample(tensor, out)
}
