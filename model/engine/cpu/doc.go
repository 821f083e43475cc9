// Package cpu is the default engine. Its C kernels, in internal/kernels, are vectorized for
// AVX2, AVX-512 and NEON and need only cgo.
//
// # Matmuls
//
// The native kernel (native_impl.h) computes tiles of 6 rows by 16 columns, or 64 columns with
// AVX-512. It works in place on any number of rows, so nothing is copied or padded. The backward
// pass transposes the packed weights and caches a bounded amount of them. Sparse float32 rows, such
// as ReLU outputs, skip their zeros (sparse_impl.h).
//
// In bfloat16 mode, a CPU with AMX computes linear layers, attention and weight gradients in blocks of
// 32 by 32 (amx_impl.h).
//
// # Precision
//
// In bfloat16 mode, narrow tensors are bfloat16, and so are packed weights if the CPU can multiply
// them. Accumulators, the residual stream, norms and softmax statistics are always float32.
//
// In every mode, a weight or embedding table whose values are all bfloat16 numbers is stored in 16
// bits. The matmul widens one slice at a time, so results are bitwise identical to float32 storage.
//
// # Determinism
//
// Float32 results are bitwise identical for every instruction set with fused multiply-add, and for
// GCC and Clang; kernels_impl.h lists the rules. [New] verifies this with a known-answer test.
// A row's result is independent of the batch and the thread count.
package cpu
