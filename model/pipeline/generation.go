package pipeline

import (
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"

	"github.com/dptune/dpt/internal/setting"
	"github.com/dptune/dpt/model"
)

// GenerationConfig holds decoding settings named as in Transformers. Nil fields take its defaults.
type GenerationConfig struct {
	NumBeams      *int           `json:"num_beams"`
	LengthPenalty *float64       `json:"length_penalty"`
	EarlyStopping *EarlyStopping `json:"early_stopping"`
	DoSample      *bool          `json:"do_sample"`
	Temperature   *float64       `json:"temperature"`
	TopK          *int           `json:"top_k"`
	TopP          *float64       `json:"top_p"`
	Seed          *uint64        `json:"seed"` // nil picks a random seed; samples differ from PyTorch's

	// In [Pipeline.Predict] without an adapter, these default to the model's generation_config.json.
	// MinLength counts the decoder's start token or, for a decoder-only model, the input.
	MinLength         *int     `json:"min_length"`
	NoRepeatNGramSize *int     `json:"no_repeat_ngram_size"`
	RepetitionPenalty *float64 `json:"repetition_penalty"`
}

// ErrMinLength reports that every output would be cut before it has [GenerationConfig.MinLength].
var ErrMinLength = errors.New("no output can reach the minimum length")

// EarlyStopping is "false", "true" or "never". In JSON it may also be a boolean.
type EarlyStopping string

// UnmarshalJSONFrom reads a string, true or false.
func (e *EarlyStopping) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	if kind := d.PeekKind(); kind == 't' || kind == 'f' {
		*e = EarlyStopping(fmt.Sprint(kind == 't'))
		return d.SkipValue()
	}
	return jsonv2.UnmarshalDecode(d, (*string)(e))
}

// Search validates the settings and returns them with defaults applied, or nil for greedy decoding.
// A setting that would have no effect is an error.
func (s GenerationConfig) Search() (*model.Search, error) {
	search := model.DefaultSearch()
	set(&search.Beams, s.NumBeams)
	set(&search.LengthPenalty, s.LengthPenalty)
	set((*EarlyStopping)(&search.EarlyStopping), s.EarlyStopping)
	set(&search.Sample, s.DoSample)
	set(&search.Temperature, s.Temperature)
	set(&search.TopK, s.TopK)
	set(&search.TopP, s.TopP)
	set(&search.Seed, s.Seed)
	search.MinLength = s.MinLength
	search.NoRepeatNGramSize = s.NoRepeatNGramSize
	search.RepetitionPenalty = s.RepetitionPenalty
	if err := search.Check(); err != nil {
		return nil, err
	}

	configuresSampling := s.Temperature != nil || s.TopK != nil || s.TopP != nil || s.Seed != nil
	if configuresSampling && !search.Sample {
		return nil, setting.Errorf("%s, %s, %s and %s require %s", setting.Name("temperature"),
			setting.Name("top_k"), setting.Name("top_p"), setting.Name("seed"), setting.Name("do_sample"))
	}
	if search.Beams == 1 && (s.LengthPenalty != nil || s.EarlyStopping != nil) {
		return nil, setting.Errorf("%s and %s require %s of 2 or more",
			setting.Name("length_penalty"), setting.Name("early_stopping"), setting.Name("num_beams"))
	}
	constrains := s.MinLength != nil || s.NoRepeatNGramSize != nil || s.RepetitionPenalty != nil
	if !search.Sample && search.Beams == 1 && !constrains {
		return nil, nil
	}

	return &search, nil
}

func set[T any](to, from *T) {
	if from != nil {
		*to = *from
	}
}
