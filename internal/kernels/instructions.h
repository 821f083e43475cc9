// This file has every bfloat16 instruction that the kernels use. Tests replace it with
// emulated/instructions.h, which states what each one computes.

// round_to_bf16 is VCVTNEPS2BF16.
INLINE vh round_to_bf16(vf x) { return (vh)_mm512_cvtneps_pbh((__m512)x); }

// dot_pairs is VDPBF16PS. It adds the dot product of each lane's pairs to sum.
INLINE void dot_pairs(vf *sum, const vf *a, const vf *b) {
	*sum = (vf)_mm512_dpbf16_ps((__m512)*sum, (__m512bh)*a, (__m512bh)*b);
}

// The AMX instructions are written as machine code. Their intrinsics do not tell every compiler
// that they access memory. Their mnemonics need binutils 2.36, which a newer compiler does not
// guarantee. "make cross-test" checks these bytes with a disassembler.
//
// The compiler knows nothing of the tile registers, but keeps volatile statements in order. Tile
// numbers must be constants, and strides count words.

// TILE_CONFIGURE is ldtilecfg (%rax).
#define TILE_CONFIGURE(config) __asm__ volatile(".byte 0xc4, 0xe2, 0x78, 0x49, 0x00" : : "a"(config) : "memory")

// TILE_RELEASE is tilerelease.
#define TILE_RELEASE() __asm__ volatile(".byte 0xc4, 0xe2, 0x78, 0x49, 0xc0" : :)

// TILE_ZERO is tilezero %tmmT.
#define TILE_ZERO(T) __asm__ volatile(".byte 0xc4, 0xe2, 0x7b, 0x49, %c0" : : "n"(0xc0 | (T) << 3))

// TILE_LOAD is tileloadd (%rax,%rdx,1), %tmmT.
#define TILE_LOAD(T, p, stride) \
	__asm__ volatile(".byte 0xc4, 0xe2, 0x7b, 0x4b, %c0, 0x10" \
	                 : \
	                 : "n"(4 | (T) << 3), "a"(p), "d"(4L * (stride)) \
	                 : "memory")

// TILE_STORE is tilestored %tmmT, (%rax,%rdx,1).
#define TILE_STORE(T, p, stride) \
	__asm__ volatile(".byte 0xc4, 0xe2, 0x7a, 0x4b, %c0, 0x10" \
	                 : \
	                 : "n"(4 | (T) << 3), "a"(p), "d"(4L * (stride)) \
	                 : "memory")

// TILE_DOT is tdpbf16ps %tmmB, %tmmA, %tmmC, which adds A·B to C.
#define TILE_DOT(C, A, B) \
	__asm__ volatile(".byte 0xc4, 0xe2, %c0, 0x5c, %c1" : : "n"((15 - (B)) << 3 | 2), "n"(0xc0 | (C) << 3 | (A)))
