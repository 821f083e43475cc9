// Package kernels compiles the C kernels of the cpu engine, the prompt graphs and the host's loops
// over parameters for each instruction set, and selects those that the CPU supports.
//
// GODEBUG=cpu.avx512f=off restricts an x86 CPU to AVX2, and GODEBUG=cpu.amxbf16=off disables AMX.
//
// # Files
//
// The kernels are written once, for vectors of any length. Each .c file sets the length for one
// instruction set and includes kernels_impl.h, which defines a table of functions.
//
//	kernels.h                  the table and its arguments: all that Go sees
//	kernels_impl.h             vectors, exp and log, and the rules that keep results bitwise identical
//	rows_impl.h                norms, activations, cross-entropy and other row-wise ops
//	choose_impl.h              sampling, and the best candidates for the next token
//	matmul_impl.h              the microkernel, and gemm for attention and weight gradients
//	amx_impl.h                 the same on AMX's tiles
//	native_impl.h              the matmul of linear layers, with packed weights
//	sparse_impl.h              its variants that skip the zeros of a ReLU
//	by_rows_impl.h             those in bfloat16, and their layout of the weights
//	pack_impl.h                packing and transposing weights
//	attention_impl.h           the heads, blocks and scratch memory of attention
//	attention_forward_impl.h   its forward pass
//	attention_backward_impl.h  its backward pass
//	softmax_impl.h             its softmax
//	train_impl.h               the gradients of weights
//	double_impl.h              matmuls with float64 sums, for the prompt graphs
//	host_impl.h                the optimizer's and the all-reduce's loops over parameters
//	instructions.h             the bfloat16 instructions of AVX-512 and AMX
//
// The names of the matmuls' blocks (MR, NR and KC) are those of BLIS, and attention's are those of
// FlashAttention.
//
// Two packages let tests run kernels that their CPU lacks: generic16 has the 16-lane code of AVX-512,
// and emulated has the bfloat16 instructions.
package kernels
