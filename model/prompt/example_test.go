package prompt_test

import (
	"fmt"
	"log"

	"github.com/dptune/dpt/model/prompt"
)

// Gradient descent on A and B of a decomposed prompt. The loss, here the squared distance of the
// prompt from all ones, stands in for a frozen model.
func Example() {
	cfg := prompt.Config{Method: prompt.DPT, Dim: 4, Length: 3, Bottleneck: 2}
	fmt.Println(cfg.Size(), "numbers are trained for a prompt of", cfg.Length*cfg.Dim)
	params, err := cfg.Init(prompt.Initializer{Seed: 1, Std: 0.5})
	if err != nil {
		log.Fatal(err)
	}

	graph, err := prompt.NewGraph(cfg)
	if err != nil {
		log.Fatal(err)
	}

	for range 200 {
		rows, err := graph.Embeddings(params)
		if err != nil {
			log.Fatal(err)
		}

		upstream := make([]float32, len(rows)) // This is the gradient of the squared distance from 1.
		for i, v := range rows {
			upstream[i] = 2 * (v - 1)
		}

		gradient, err := graph.Backward(params, upstream)
		if err != nil {
			log.Fatal(err)
		}

		for i, g := range gradient {
			params[i] -= 0.05 * g
		}
	}

	rows, err := graph.Embeddings(params)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("the first virtual token is %.2f\n", rows[:cfg.Dim])

	// Output:
	// 14 numbers are trained for a prompt of 12
	// the first virtual token is [1.00 1.00 1.00 1.00]
}

// This example looks up residual prompt tuning and sizes a 100-token prompt for T5-Small.
func ExampleLookup() {
	m, err := prompt.Lookup(prompt.ResPT)
	if err != nil {
		log.Fatal(err)
	}
	cfg := prompt.Config{Method: m.Name, Dim: 512, Length: 100, Bottleneck: m.Bottleneck.Default(512, 100)}
	fmt.Println(m.Title, "starts from", m.DefaultInit)
	fmt.Println(m.Bottleneck.Meaning, "is", cfg.Bottleneck)
	fmt.Println(cfg.Size(), "numbers")

	// Output:
	// Residual PT starts from vocabulary
	// the width of respt's MLP is 400
	// 462736 numbers
}
