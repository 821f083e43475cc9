package tokenizer

import (
	"cmp"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/dataset/tokenizer/internal/spiecepb"
)

// unigramModel is the only supported value of TrainerSpec.ModelType.
const unigramModel = 1

// parseModel reads a spiece.model. The special tokens are left to the caller.
func parseModel(data []byte) (*spec, error) {
	var m spiecepb.Model
	if err := proto.Unmarshal(data, &m); err != nil {
		return nil, fmt.Errorf("SentencePiece model is truncated or in another format: %w", err)
	}

	trainer := m.GetTrainerSpec()
	normalizer := m.GetNormalizerSpec()
	if err := cmp.Or(checkWireTypes(&m), checkWireTypes(trainer), checkWireTypes(normalizer)); err != nil {
		return nil, fmt.Errorf("SentencePiece model: %w", err)
	}
	if t := trainer.GetModelType(); t != unigramModel {
		return nil, fmt.Errorf("SentencePiece model has type %d, want %d (unigram)", t, unigramModel)
	}

	s := &spec{
		unk:          -1,
		byteFallback: trainer.GetByteFallback(),
		norm: normSpec{
			charsmap:      normalizer.GetPrecompiledCharsmap(),
			dummyPrefix:   normalizer.GetAddDummyPrefix(),
			trimSpaces:    normalizer.GetRemoveExtraWhitespaces(),
			escapeSpaces:  normalizer.GetEscapeWhitespaces(),
			spaceIsSuffix: trainer.GetTreatWhitespaceAsSuffix(),
		},
	}

	for id, stored := range m.Pieces {
		if err := checkWireTypes(stored); err != nil {
			return nil, fmt.Errorf("SentencePiece model: piece %d: %w", id, err)
		}
		p := piece{text: stored.GetText(), score: stored.GetScore(), kind: normal}
		if t := stored.GetType(); t >= uint64(normal) && t <= uint64(byteKind) {
			p.kind = kind(t) // SentencePiece treats an unknown type as unset.
		}
		if p.kind == unknown && s.unk < 0 {
			s.unk = int32(id)
		}
		s.pieces = append(s.pieces, p)
	}

	return s, nil
}

// checkWireTypes rejects a declared field of m that has the wrong wire type. proto.Unmarshal keeps
// it among the unknown fields, so the default would silently replace it.
func checkWireTypes(m proto.Message) error {
	message := m.ProtoReflect()
	rest := message.GetUnknown()
	for len(rest) > 0 {
		number, wireType, size := protowire.ConsumeField(rest)
		if size < 0 {
			return protowire.ParseError(size)
		}
		if field := message.Descriptor().Fields().ByNumber(number); field != nil {
			return fmt.Errorf("field %d has wire type %d, want %v for %s", number, wireType, field.Kind(), field.Name())
		}
		rest = rest[size:]
	}

	return nil
}
