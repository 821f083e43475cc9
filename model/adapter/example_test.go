package adapter_test

import (
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
)

// A prompt file may hold A and B alone; the prompt is their product, a row per virtual token.
func ExampleRead() {
	dir, err := os.MkdirTemp("", "adapter")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "adapter.safetensors")
	a := checkpoint.F32("A", []int{2, 1}, []float32{1, 10})   // [e b]
	b := checkpoint.F32("B", []int{1, 3}, []float32{1, 2, 3}) // [b c]
	if err := checkpoint.Write(path, []checkpoint.Tensor{a, b}, nil); err != nil {
		log.Fatal(err)
	}

	prompt, err := adapter.Read(path)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%d virtual tokens of %d numbers: %v\n", prompt.Length, prompt.Dim, prompt.Embeddings)

	// Output: 3 virtual tokens of 2 numbers: [1 10 2 20 3 30]
}
