// Package fixed implements the arithmetic of the all-reduce: exact sums of vectors, their rounding
// and their lossless encoding. It does no I/O.
//
// Elements are 128-bit fixed-point values with a unit of 2^-96. A float32 of magnitude 2^-73 or
// more converts exactly. Because integer addition is associative, the result is bitwise identical
// for any assignment of contributions to ranks and any summation order. [Limit] rules out overflow.
//
// A [Rounding] shrinks a large vector to a few bits per element. It rounds each contribution and
// the exact sum, so the result remains independent of the ranks.
package fixed
