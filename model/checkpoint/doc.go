// Package checkpoint reads and writes safetensors files, Hugging Face model directories, soft
// prompts and PEFT adapters.
//
// Input is untrusted: headers, offsets and shapes are validated as in the safetensors reference
// implementation before any tensor data is returned. Writes are atomic.
package checkpoint
