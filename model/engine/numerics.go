package engine

import "strings"

// ExplainNumerics names the first part in which two values of [Engine.Numerics] differ, and the
// remedy for it. Later parts usually differ as a consequence.
func ExplainNumerics(a, b string) string {
	partsA := strings.Split(a, "/")
	partsB := strings.Split(b, "/")
	part := 0
	for part < min(len(partsA), len(partsB)) && partsA[part] == partsB[part] {
		part++
	}

	const name, dtype, architecture, kernels = 0, 1, 2, 3
	switch {
	case part == name:
		return "their engines differ; give all workers a GPU, or none, and the same engine"
	case part == dtype:
		return "their dtypes differ; give all workers the same dtype"
	case partsA[name] != "cuda":
		return "their CPU kernels round differently; use the same build of dpt and the same type of CPU"
	case part == architecture:
		return "their GPU architectures differ; use one type of GPU"
	case part == kernels:
		return "their GPU kernels differ; install the same build of dpt on all machines"
	default:
		return "their matmuls round differently; set DPT_LIBCUBLASLT on all machines to the same release of " +
			"cuBLASLt or to none"
	}
}
