// Package optim implements AdamW, a linear schedule with warmup, and gradient clipping by global
// norm, as defined by PyTorch and Transformers. It also implements Muon for low-rank factors.
// A [Basis] whitens gradients by the optimizer's state, so that they can be rounded.
//
// Results are bitwise identical on every architecture. Explicit conversions prevent the compiler
// from emitting fused multiply-adds, and the only math function used is the square root, which IEEE
// 754 rounds correctly.
package optim
