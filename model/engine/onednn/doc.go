// Package onednn is the optimized CPU engine. It uses vectorized C kernels for AVX2, AVX-512 and
// AVX-512 BF16, with generic fallbacks, and oneDNN 2 or 3 for some matmuls. It requires -tags
// onednn and the oneDNN headers (Debian: libdnnl-dev).
//
// # Matmuls
//
// With AVX2 or better, weight matmuls use a native kernel (native_impl.h) on tiles of 6 rows by 16
// columns, or 64 columns with AVX-512. It works in place on any number of rows, so nothing is
// copied or padded. One packed copy of a weight serves both directions; the backward pass
// transposes its panels on the fly. Sparse float32 rows, such as ReLU outputs, skip their zeros
// (sparse_impl.h). oneDNN is used on other CPUs, and for bfloat16 if the CPU has AMX or lacks
// bfloat16 instructions.
//
// # Precision
//
// In bfloat16 mode, packed weights, narrow tensors and matmul operands are bfloat16. Accumulators,
// the residual stream, norms and softmax statistics are always float32.
//
// # Determinism
//
// The native kernel reduces each element in a fixed order, and its choice of the sparse path
// depends only on the row. oneDNN matmuls run single-threaded on blocks of a few fixed sizes. A
// size other than the base size is used only if a load-time probe shows bitwise identical results.
// A row's result is therefore independent of the batch and the thread count.
package onednn
