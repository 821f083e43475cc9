// Package adapter defines what is trained on top of a frozen model: a soft prompt, LoRA factors and
// a linear classification head. Full fine-tuning is the special case whose parameters are the
// model's own weights.
//
// An adapter has four representations:
//
//	Options  a user's choices, bound to flags and recipes
//	Config   the choices resolved for one model; a job stores it and sends it to the workers
//	Weights  the tensors that a backbone applies
//	File     the tensors and their metadata on disk, in this project's format or PEFT's
//
// An [Adapter] connects them through the flat parameter vector, which is all that the optimizer,
// the all-reduce and the coordinator see. All arithmetic is bitwise reproducible.
package adapter
