// Package cuda is the engine for NVIDIA GPUs. It uses custom kernels (package kernels) and
// cuBLASLt, with float32 or bfloat16 operands and float32 accumulation.
//
// It requires the gpu build tag (make gpu). New loads the driver dynamically, so the binary also
// runs on machines without one.
//
// cuBLASLt normally chooses a kernel by batch size, which changes rounding. The engine therefore
// pins one algorithm per weight shape and tests at load time that it is exact on integers and batch
// invariant. If none is, the engine pads or splits batches, or falls back to native kernels. Small
// batches use a second algorithm if it is bitwise identical (planner.go, trial.go). Other matmuls
// always use native kernels, as do all matmuls if cuBLASLt is missing or DPT_LIBCUBLASLT is "none".
//
// Ops run asynchronously on a single stream. Download, Argmax and Choose synchronize and report errors.
package cuda
