package job

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/redact"
	"github.com/dptune/dpt/internal/sysmem"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/optim"
	"github.com/dptune/dpt/model/prompt"
	"github.com/dptune/dpt/model/tiny"
)

// InitFroms are the values of Settings.InitFrom.
var InitFroms = []string{
	prompt.InitGaussian,   // Sample from a normal distribution with standard deviation InitStd.
	prompt.InitUniform,    // Sample uniformly from ±0.5, as the DPT reference implementation does.
	prompt.InitVocabulary, // Embed tokens sampled from the 5,000 most frequent (Lester et al. 2021).
	prompt.InitLabels,     // Embed the task's labels, followed by sampled tokens.
}

const (
	uniformRange = 0.5
	// commonTokens is the number of token IDs to sample from. SentencePiece sorts its vocabulary by
	// descending frequency.
	commonTokens = 5000
)

// validateInit validates the method and the prompt initialization.
func (s Settings) validateInit() error {
	method, err := LookupMethod(s.Method)
	if err != nil {
		return &SettingError{Name: "method", Found: s.Method, Want: "one of " + strings.Join(MethodNames(), ", ")}
	}
	if method.Prompt == nil {
		return s.validateNoPrompt()
	}
	if s.Bottleneck > 0 && method.Prompt.Bottleneck == nil {
		return &SettingError{
			Name:  "bottleneck",
			Found: fmt.Sprint(s.Bottleneck),
			Want:  "none with method " + s.Method,
		}
	}
	if s.InitFrom != "" && s.Init == "" && s.InitText == "" {
		if !slices.Contains(InitFroms, s.InitFrom) {
			return &SettingError{Name: "init-from", Found: s.InitFrom, Want: "one of " + strings.Join(InitFroms, ", ")}
		}
	} else if s.InitFrom != "" {
		return &SettingError{Name: "init-from", Found: s.InitFrom, Want: "none when init or init-text is set"}
	}
	if s.Init != "" && s.InitText != "" {
		return &SettingError{Name: "init-text", Found: s.InitText, Want: "none when init is set"}
	}
	if from := s.initFrom(); !slices.Contains(method.Prompt.Inits, from) {
		flag := "init-from"
		switch from {
		case prompt.InitFile:
			flag, from = "init", s.Init
		case prompt.InitText:
			flag, from = "init-text", s.InitText
		}
		return &SettingError{
			Name:  flag,
			Found: from,
			Want:  strings.Join(method.initFroms(), " or ") + " with method " + s.Method,
		}
	}
	return nil
}

// initFroms returns the values of Settings.InitFrom that a prompt method supports.
func (m Method) initFroms() []string {
	return slices.DeleteFunc(slices.Clone(InitFroms), func(from string) bool {
		return !slices.Contains(m.Prompt.Inits, from)
	})
}

// initFrom returns the resolved initialization, which is "model" if there is no prompt.
func (s Settings) initFrom() string {
	method, err := LookupMethod(s.Method)
	switch {
	case err != nil:
		return ""
	case method.Prompt == nil && s.Init == "":
		return "model"
	case s.Init != "":
		return prompt.InitFile
	case s.InitText != "":
		return prompt.InitText
	case s.InitFrom != "":
		return s.InitFrom
	}
	return method.Prompt.DefaultInit
}

// initialize creates the initial trainer state and the job ID.
func (j *Job) initialize(s Settings, m *checkpoint.Model) error {
	params, err := j.parameters(s, m)
	if err != nil {
		return err
	}
	j.Spec.Parameters = len(params)
	j.Initial = optim.NewState(params)
	j.InitialBlob = ids.Blob{Digest: j.Initial.Digest(), Size: int64(j.Spec.StateSize())}
	j.Spec.InitDigest = j.InitialBlob.Digest.String()
	var nonce [4]byte
	if _, err := rand.Read(nonce[:]); err != nil {
		return fmt.Errorf("generate job ID: %w", err)
	}
	spec := ids.Sum(j.Spec.Canonical())
	j.ID = hex.EncodeToString(spec[:4]) + "-" + hex.EncodeToString(nonce[:])
	return nil
}

// parameters returns the initial trainable parameters.
func (j *Job) parameters(s Settings, m *checkpoint.Model) ([]float32, error) {
	if j.Spec.FineTunes() {
		params, err := j.allWeights(m)
		return params, redact.Contents("model "+tiny.NameOf(s.Model), err)
	}
	if n := j.Spec.Adapter().Size(); n > 0 {
		if err := checkStateMemory(int64(n)); err != nil {
			return nil, err
		}
	}
	rest, err := j.initialAdapter(s)
	if err != nil || !s.hasPrompt() {
		return rest, redact.Contents("initial prompt "+s.Init, err)
	}
	conf := j.Spec.Prompt()
	if err := conf.Validate(); err != nil {
		return nil, err
	}
	if err := checkStateMemory(int64(conf.Size())); err != nil {
		return nil, err
	}
	params, err := j.initialPrompt(s, conf, m)
	return append(params, rest...), err
}

// checkMemory is sysmem.Check; a test replaces it.
var checkMemory = sysmem.Check

// checkStateMemory checks that the parameters, both AdamW moments and an encoded copy of all three
// fit in memory as float32.
func checkStateMemory(parameters int64) error {
	if err := checkMemory(2 * 3 * 4 * parameters); err != nil {
		return fmt.Errorf("a trainer state of %d parameters: %w", parameters, err)
	}
	return nil
}

func (j *Job) initialPrompt(s Settings, conf prompt.Config, m *checkpoint.Model) (params []float32, err error) {
	start := prompt.Initializer{Seed: s.Seed, Std: s.InitStd}
	switch from := s.initFrom(); from {
	case prompt.InitGaussian:
	case prompt.InitUniform:
		start.Std, start.Uniform = 0, uniformRange
	case prompt.InitFile:
		p, err := adapter.ReadIn(j.Roots, s.Init)
		if err != nil {
			return nil, redact.Contents("initial prompt "+s.Init, err)
		}
		if params, err = adapter.InitFromFile(conf, p, start); err != nil {
			return nil, redact.Contents("initial prompt "+s.Init, fmt.Errorf("initial prompt %s: %w", s.Init, err))
		}
		return params, nil
	default:
		tokens, err := j.initTokens(s, from)
		if err != nil {
			return nil, err
		}
		if start.Rows, err = meanEmbeddings(m, j.vocabulary, conf, tokens); err != nil {
			return nil, redact.Contents("model "+tiny.NameOf(s.Model), err)
		}
	}
	return conf.Init(start)
}

// initTokens returns the tokens whose mean embedding initializes each prompt row.
func (j *Job) initTokens(s Settings, from string) ([][]int32, error) {
	rows := make([][]int32, 0, s.PromptLength)
	switch from {
	case prompt.InitText:
		tokens := j.Tokenizer.Encode(s.InitText)
		if len(tokens) == 0 {
			return nil, fmt.Errorf("initialization text %q has no tokens, want at least one", s.InitText)
		}
		for i := range s.PromptLength { // Repeat or truncate the text to the prompt length.
			rows = append(rows, tokens[i%len(tokens):][:1])
		}
		return rows, nil
	case prompt.InitLabels:
		labels, err := j.labels()
		if err != nil {
			return nil, err
		}
		for _, label := range labels {
			tokens := j.Tokenizer.Encode(label)
			if len(tokens) == 0 {
				return nil, fmt.Errorf("label %q of %s has no tokens, want at least one", label, j.Spec.Task)
			}
			if len(rows) < s.PromptLength {
				rows = append(rows, tokens)
			}
		}
	}
	for _, id := range prompt.Sample(min(commonTokens, j.Tokenizer.VocabSize()), s.PromptLength-len(rows), s.Seed) {
		rows = append(rows, []int32{int32(id)})
	}
	return rows, nil
}

// labels returns the distinct label targets of the job's tasks.
func (j *Job) labels() ([]string, error) {
	var labels []string
	for _, task := range j.Tasks {
		for _, l := range task.Labels(dataset.Template(j.Spec.Template)) {
			if !slices.Contains(labels, l) {
				labels = append(labels, l)
			}
		}
	}
	if len(labels) == 0 {
		return nil, fmt.Errorf("cannot initialize from labels: task %s has no labels; use vocabulary, gaussian, "+
			"uniform or a text", j.Spec.Task)
	}
	return labels, nil
}

// meanEmbeddings returns the mean embedding of each token list, with shape [conf.Length, conf.Dim].
func meanEmbeddings(m *checkpoint.Model, vocabulary int, conf prompt.Config, tokens [][]int32) ([]float32, error) {
	var table []float32
	var err error
	for _, name := range []string{"shared.weight", "encoder.embed_tokens.weight", "decoder.embed_tokens.weight"} {
		if m.Has(name) {
			table, err = m.Float32(name, vocabulary, conf.Dim)
			break
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read embeddings for initialization: %w", err)
	}
	if table == nil {
		return nil, errors.New("read embeddings for initialization: the model has no shared.weight")
	}
	rows := make([]float32, conf.Length*conf.Dim)
	for i, ids := range tokens {
		for k := range conf.Dim {
			var sum float64
			for _, id := range ids {
				sum += float64(table[int(id)*conf.Dim+k])
			}
			rows[i*conf.Dim+k] = float32(sum / float64(len(ids)))
		}
	}
	return rows, nil
}
