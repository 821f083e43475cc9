// Package kernels compiles the C kernels of the cpu engine, the prompt graphs and the host's loops
// over parameters for each instruction set, and selects those that the CPU supports.
//
// GODEBUG=cpu.avx512f=off restricts an x86 CPU to AVX2.
package kernels
