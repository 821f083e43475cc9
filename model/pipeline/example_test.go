package pipeline_test

import (
	"context"
	"fmt"
	"log"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/pipeline"
)

// This example classifies a row with the embedded demo model. For a trained adapter, use
// Config{Adapter: "runs/cb"}: a run records its model and its task.
func Example() {
	ctx := context.Background()
	task, err := dataset.Lookup("cb")
	if err != nil {
		log.Fatal(err)
	}

	schema, err := pipeline.NewSchema(task, dataset.DPT)
	if err != nil {
		log.Fatal(err)
	}

	p, err := pipeline.Open(ctx, pipeline.Config{Schema: schema})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close()

	input, err := p.Row(map[string]string{"premise": "It rains.", "hypothesis": "It is wet."})
	if err != nil {
		log.Fatal(err)
	}

	predictions, err := p.Predict(ctx, input)
	if err != nil {
		log.Fatal(err)
	}

	total := 0.0
	for _, probability := range predictions[0].Probabilities {
		total += probability.Value
	}
	fmt.Printf("%d labels, total probability %.2f\n", len(predictions[0].Probabilities), total)
	// Output: 3 labels, total probability 1.00
}
