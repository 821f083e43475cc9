// Package kernels compiles the C kernels of the cpu engine and the prompt graphs for each
// instruction set, and selects those that the CPU supports.
//
// GODEBUG=cpu.avx512f=off restricts an x86 CPU to AVX2.
package kernels
