package job

import (
	"fmt"
	"log/slog"
	"slices"

	"github.com/dptune/dpt/dataset/tokenizer"
)

// checkTokens rejects labels that the decoder cannot generate or distinguish. It warns about
// unknown tokens and truncation in an evenly spaced sample of the training examples.
func (t *training) checkTokens(s Settings, tok tokenizer.Tokenizer, logger *slog.Logger) error {
	const sampleSize = 256
	for _, part := range t.parts {
		seen := map[string]bool{}
		for _, label := range part.Task.Labels(t.template) {
			ids := tok.Encode(label)
			key := fmt.Sprint(ids)
			if !t.linearHead && (seen[key] || slices.Contains(ids, tok.UnkID())) {
				return fmt.Errorf("label %q has unknown tokens or the same tokens as another label; "+
					"give it another target or use a linear head", label)
			}
			seen[key] = true
		}
		var unknown, sources, targets int
		n := min(sampleSize, part.Len())
		for i := range n {
			e := part.At(i * part.Len() / n)
			source, target := tok.Encode(e.Source), []int32(nil)
			if !t.linearHead {
				target = tok.Encode(e.Target)
			}
			if slices.Contains(source, tok.UnkID()) || slices.Contains(target, tok.UnkID()) {
				unknown++
			}
			if len(source) >= s.MaxSourceLength {
				sources++
			}
			if len(target) >= s.MaxTargetLength {
				targets++
			}
		}
		log := logger.With("task", part.Task.Name(), "sampled", n)
		if unknown > 0 {
			log.Warn("training examples contain unknown tokens", "examples", unknown)
		}
		if sources+targets > 0 && s.Data != "" {
			log.Warn("training examples are truncated", "sources", sources, "targets", targets)
		}
	}
	return nil
}
