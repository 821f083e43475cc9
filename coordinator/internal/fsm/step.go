package fsm

import (
	"encoding/hex"
	"slices"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
)

// StepRecord holds the metrics of a committed step. Its JSON encoding is a line of metrics.jsonl.
type StepRecord struct {
	Step  ids.Step `json:"step"`  // Starts at 1.
	Epoch int64    `json:"epoch"` // Starts at 1.
	// Fit is set if the step is the fit of the head, so LearningRate and GradNorm are 0. Like Examples,
	// it follows from the job and is not in the log, so only a record that was read from the file has it.
	Fit             bool           `json:"fit,omitempty"`
	Loss            float64        `json:"loss"` // Mean token loss of the global batch, before the update.
	LearningRate    float64        `json:"lr"`
	GradNorm        float64        `json:"grad_norm"`    // Before clipping.
	TokensPerSecond float64        `json:"tokens_per_s"` // Source and target tokens.
	Seconds         float64        `json:"seconds"`
	Generation      ids.Generation `json:"generation"`
	Workers         int            `json:"workers"`
	StateDigest     string         `json:"state_digest,omitempty"` // In hexadecimal, if it was hashed.
	Examples        []string       `json:"examples,omitempty"`     // Example IDs in batch order.
	Traffic

	// The remaining fields are only in the log.

	BatchDigest ids.Digest `json:"-"`
	LossSum     float64    `json:"-"`
	Tokens      int64      `json:"-"` // The target tokens that LossSum covers.
	BatchTokens int64      `json:"-"` // Source and target tokens, excluding the prompt.
}

// Traffic counts the bytes that the workers have sent, without the framing of gRPC, TLS and TCP.
type Traffic struct {
	AllReduceBytes int64 `json:"allreduce_bytes"` // The sum of what each worker sent to the others.
	UploadBytes    int64 `json:"upload_bytes"`    // The trainer states that were sent to the leader.
}

// proto is the inverse of [RecordOf].
func (r StepRecord) proto() *fsmpb.StepCommitted {
	stateDigest, _ := hex.DecodeString(r.StateDigest) // RecordOf has encoded it.
	return &fsmpb.StepCommitted{
		Step:            int64(r.Step),
		Epoch:           r.Epoch,
		LearningRate:    r.LearningRate,
		GradNorm:        r.GradNorm,
		TokensPerSecond: r.TokensPerSecond,
		Seconds:         r.Seconds,
		Generation:      uint64(r.Generation),
		Workers:         int32(r.Workers),
		StateDigest:     stateDigest,
		AllReduceBytes:  r.AllReduceBytes,
		UploadBytes:     r.UploadBytes,
		BatchDigest:     r.BatchDigest[:],
		LossSum:         r.LossSum,
		Tokens:          r.Tokens,
		BatchTokens:     r.BatchTokens,
	}
}

// RecordOf returns the metrics of a log entry, without its trainer state.
func RecordOf(e *fsmpb.StepCommitted) StepRecord {
	r := StepRecord{
		Step:            ids.Step(e.Step),
		Epoch:           e.Epoch,
		Loss:            e.LossSum / float64(e.Tokens),
		LearningRate:    e.LearningRate,
		GradNorm:        e.GradNorm,
		TokensPerSecond: e.TokensPerSecond,
		Seconds:         e.Seconds,
		Generation:      ids.Generation(e.Generation),
		Workers:         int(e.Workers),
		Traffic:         Traffic{AllReduceBytes: e.AllReduceBytes, UploadBytes: e.UploadBytes},
		LossSum:         e.LossSum,
		Tokens:          e.Tokens,
		BatchTokens:     e.BatchTokens,
	}
	if slices.ContainsFunc(e.StateDigest, func(b byte) bool { return b != 0 }) {
		r.StateDigest = hex.EncodeToString(e.StateDigest)
	}
	copy(r.BatchDigest[:], e.BatchDigest)
	return r
}
