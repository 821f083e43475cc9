// Package checkpoint reads and writes safetensors files and Hugging Face model directories.
//
// Input is untrusted: headers, offsets and shapes are validated as in the safetensors reference
// implementation before any tensor data is returned. Writes are atomic.
package checkpoint
