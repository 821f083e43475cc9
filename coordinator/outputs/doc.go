// Package outputs writes and reads a job's output directory:
//
//	prompt.safetensors   the best prompt and its factors, or the last without evaluations
//	final.safetensors    the prompt after the last step
//	adapter/             prompt.safetensors as a Hugging Face PEFT adapter
//	model/, final/       for full fine-tuning, the best and last model instead of the above
//	metrics.jsonl        one line per committed step
//	eval.jsonl           one line per evaluation
//	job.json             the resolved settings, digests and status
//	tensorboard/         TensorBoard events
//	trainer_state.json   the training history in the format of Transformers
//	.coordinator         the address of the running coordinator
//
// metrics.jsonl and the event file are appended to; all other files are replaced atomically. Every
// replica writes the outputs, so any surviving replica has the result.
package outputs
