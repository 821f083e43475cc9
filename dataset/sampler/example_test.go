package sampler_test

import (
	"fmt"
	"log"

	"github.com/dptune/dpt/dataset/sampler"
)

// The seed determines the examples of each step.
func ExampleSampler() {
	s, err := sampler.New(10, 4, 2, 42)
	if err != nil {
		log.Fatal(err)
	}
	for t := range s.StepsPerEpoch() {
		epoch, micro := s.Step(t)
		fmt.Println(epoch, micro)
	}
	// Output:
	// 0 [[7 0] [3 2]]
	// 0 [[4 5] [8 6]]
	// 0 [[1 9]]
}
