// This file implements address checks, asynchronous copies and the instructions of a whole warp.
#include "instructions.h"
#include <algorithm>
#include <cstring>

namespace emulated {

template <Space space> static bool is_valid(const Block &b, u64 from, u64 size) {
	if (from >= generic_shared || size >= generic_shared) return false; // Their sum could overflow.
	if (space == Global) return inside(from, size);
	if (space == Param) return from + size <= b.launch->args.size();
	return from / window_size < max_windows && from % window_size + size <= b.sizes[from / window_size];
}

template <Space space, class Address>
[[gnu::noinline]] static void check_lanes(Warp &w, const Instruction &in, const Address *at, u32 size, const u32 *on) {
	for (int lane = 0; lane < 32; lane++) {
		if (!on[lane]) continue;
		if (at[lane] % size) fail(w, in, lane, "accesses a misaligned address", misaligned_address);
		if (is_valid<space>(*w.block, at[lane], size)) continue;

		std::string where = space == Global ? describe((void *)u64(at[lane]))
		    : space == Shared               ? "memory outside a shared variable"
		                                    : "memory outside its argument";
		fail(w, in, lane, "accesses " + where, illegal_address);
	}
}

template <Space space, class Address>
static void resolve_from(Warp &w, const Instruction &in, const Address *base, int offset, u32 size, const u32 *on,
    char **__restrict pointers) {
	Address at[32];
	EACH_LANE at[lane] = base[lane] + offset;

	// Usually all lanes access one allocation, so one check of their range suffices.
	Address any_bits = 0, low = -1, high = 0;
	EACH_LANE {
		Address keep = -Address(on[lane] != 0);
		any_bits |= at[lane] & keep;
		low = std::min(low, at[lane] | ~keep);
		high = std::max(high, at[lane] & keep);
	}
	if (any_bits & (size - 1) || high >= generic_shared || !is_valid<space>(*w.block, low, u64(high) - low + size))
		check_lanes<space>(w, in, at, size, on);

	const char *origin = space == Global ? nullptr : space == Shared ? w.block->shared : w.block->launch->args.data();
	EACH_LANE pointers[lane] = (char *)((u64)origin + at[lane]);
}

template <Space space>
void resolve(Warp &w, const Instruction &in, const int *address, u32 size, const u32 *on, char **__restrict pointers) {
	int base = address[0], is_wide = address[1], offset = address[2];
	if (is_wide) resolve_from<space>(w, in, w.reg<u64>(base), offset, size, on, pointers);
	else resolve_from<space>(w, in, w.reg(base), offset, size, on, pointers);
}

template void resolve<Global>(Warp &, const Instruction &, const int *, u32, const u32 *, char **);
template void resolve<Shared>(Warp &, const Instruction &, const int *, u32, const u32 *, char **);
template void resolve<Param>(Warp &, const Instruction &, const int *, u32, const u32 *, char **);

template <class Address> static const char *common_argument(const Block &b, const Address *base, int offset, u32 size) {
	Address differences = 0, at = base[0] + offset;
	EACH_LANE differences |= base[lane] ^ base[0];
	return differences || at & (size - 1) || !is_valid<Param>(b, at, size) ? nullptr : b.launch->args.data() + at;
}

const char *common_argument(Warp &w, const int *address, u32 size) {
	int base = address[0], is_wide = address[1], offset = address[2];
	return is_wide ? common_argument(*w.block, w.reg<u64>(base), offset, size)
	               : common_argument(*w.block, w.reg(base), offset, size);
}

void pack(Warp &w, const Instruction &in) {
	const u32 *low = w.reg(in.operands[1]), *high = w.reg(in.operands[2]);
	u64 pairs[32];
	EACH_LANE pairs[lane] = u64(high[lane]) << 32 | low[lane];
	w.put(in.operands[0], pairs);
}

void unpack(Warp &w, const Instruction &in) {
	const u64 *pairs = w.reg<u64>(in.operands[2]);
	u32 low[32], high[32];
	EACH_LANE low[lane] = pairs[lane];
	EACH_LANE high[lane] = pairs[lane] >> 32;
	w.put(in.operands[0], low);
	w.put(in.operands[1], high);
}

// The operands of copy_async are two addresses, the size, and the number of bytes to read. The
// destination holds NaN until await_copies.
void copy_async(Warp &w, const Instruction &in) {
	u32 size = w.reg(in.operands[6])[0], reads[32];
	const u32 *filled = w.reg(in.operands[7]);
	EACH_LANE reads[lane] = w.on[lane] && filled[lane];

	char *to[32], *from[32];
	resolve<Shared>(w, in, in.operands, size, w.on, to);
	resolve<Global>(w, in, in.operands + 3, size, reads, from);

	EACH_ACTIVE_LANE {
		if (filled[lane] > size) fail(w, in, lane, "reads more bytes than it copies");
		if ((u64)from[lane] & (size - 1)) fail(w, in, lane, "accesses a misaligned address", misaligned_address);
		if (w.block->launch->check) {
			check_race(w, in, lane, to[lane], size, true);
			if (reads[lane]) check_race(w, in, lane, from[lane], size, false);
		}
		memset(to[lane], 0xff, size);
		w.copies[lane].push_back({to[lane], from[lane], size, filled[lane]});
	}
}

void await_copies(Warp &w, const Instruction &in) {
	EACH_ACTIVE_LANE {
		for (const Warp::Copy &c : w.copies[lane]) {
			if (w.block->launch->check) check_race(w, in, lane, c.to, c.size, true);
			if (c.filled) memcpy(c.to, c.from, c.filled);
			if (c.filled < c.size) memset(c.to + c.filled, 0, c.size - c.filled);
		}
		w.copies[lane].clear();
	}
}

// check_members fails unless the member mask in a slot names the whole warp.
static void check_members(Warp &w, const Instruction &in, int slot) {
	u32 members = all_lanes;
	EACH_LANE members &= w.reg(slot)[lane];
	if (members != all_lanes) fail(w, in, whole_warp, "calls a warp function with a mask that omits some callers");
}

void sync_warp(Warp &w, const Instruction &in) {
	check_members(w, in, in.operands[0]);
	w.barriers++;
}

void vote_any(Warp &w, const Instruction &in) {
	check_members(w, in, in.operands[2]);
	u32 any = 0;
	EACH_LANE any |= w.reg(in.operands[1])[lane];
	std::fill_n(w.reg(in.operands[0]), 32, any);
}

// The operands of butterfly are the result, whether the peer is in range, the value, the lane mask,
// the segment mask with the clamp, and the member mask.
void butterfly(Warp &w, const Instruction &in) {
	check_members(w, in, in.operands[5]);
	u32 result[32], source[32], in_range[32];
	EACH_LANE {
		u32 control = w.reg(in.operands[4])[lane], segment = control >> 8 & 31;
		u32 peer = lane ^ (w.reg(in.operands[3])[lane] & 31);
		in_range[lane] = peer <= ((lane & segment) | (control & 31 & ~segment));
		source[lane] = in_range[lane] ? peer : lane;
	}
	EACH_LANE result[lane] = w.reg(in.operands[2])[source[lane]]; // This would keep the loop above scalar.
	w.put(in.operands[0], result);
	w.put(in.operands[1], in_range);
}

// ldmatrix loads four 8×8 matrices, of which each lane addresses one row. Lane 4g+t receives
// elements 2t and 2t+1 of row g of each, or of column g if transposed.
template <bool transposed> static void ldmatrix(Warp &w, const Instruction &in) {
	char *rows[32];
	resolve<Shared>(w, in, in.operands + 4, 16, w.on, rows);
	if (w.block->launch->check) {
		EACH_LANE check_race(w, in, whole_warp, rows[lane], 16, false);
	}

	u16 matrices[4][8][8];
	EACH_LANE memcpy(matrices[lane / 8][lane % 8], rows[lane], 16);
	for (int i = 0; i < 4; i++) {
		auto &m = matrices[i];
		u32 *result = w.reg(in.operands[i]);
		if (!transposed) {
			memcpy(result, m, sizeof m);
			continue;
		}
		for (int g = 0; g < 8; g++)
			for (int t = 0; t < 4; t++) result[4 * g + t] = m[2 * t][g] | u32(m[2 * t + 1][g]) << 16;
	}
}

void load_matrices(Warp &w, const Instruction &in) { ldmatrix<false>(w, in); }
void load_transposed(Warp &w, const Instruction &in) { ldmatrix<true>(w, in); }

// widen_pairs converts a register of bfloat16 pairs. values[8g+k] is element k of lanes 4g to 4g+3.
template <class T> static void widen_pairs(const u32 *pairs, T *__restrict values) {
	float narrow[64];
	EACH_LANE {
		narrow[2 * lane] = float_of(pairs[lane] << 16);
		narrow[2 * lane + 1] = float_of(pairs[lane] & 0xffff0000);
	}
	std::copy_n(narrow, 64, values);
}

// truncate rounds toward zero to the precision of a float, as tensor cores do.
static float truncate(float x) { return x; }
static float truncate(double x) {
	constexpr int extra_bits = 52 - 23;
	return __builtin_bit_cast(double, __builtin_bit_cast(u64, x) >> extra_bits << extra_bits);
}

// add_products adds 8 products to each element of an accumulator register, with T's precision. Lane
// 4g+t multiplies row g and column 2t, both as widen_pairs stores them.
template <class T> static void add_products(float *sums, const T *rows, const T *columns) {
	typedef T Quad __attribute__((vector_size(4 * sizeof(T))));
	Quad quads[8];
	for (int g = 0; g < 8; g++) quads[g] = Quad{sums[4 * g], sums[4 * g + 1], sums[4 * g + 2], sums[4 * g + 3]};
#pragma GCC unroll 1 // Otherwise GCC generates code that takes twice as long.
	for (int k = 0; k < 8; k++) {
		Quad column = {columns[k], columns[16 + k], columns[32 + k], columns[48 + k]};
		for (int g = 0; g < 8; g++) quads[g] += rows[8 * g + k] * column;
	}
	T wide[32];
	memcpy(wide, quads, sizeof wide);
	EACH_LANE sums[lane] = truncate(wide[lane]);
}

// mma_with implements mma. It sums groups of 8 products as T.
template <class T> static void mma_with(Warp &w, const Instruction &in) {
	const int *d_slots = in.operands, *a_slots = d_slots + 4, *b_slots = a_slots + 4, *c_slots = b_slots + 2;

	// Register i of the accumulator has the rows from 8·(i/2) on, and the columns of parity i%2.
	float sums[4][32];
	for (int i = 0; i < 4; i++) memcpy(sums[i], w.reg(c_slots[i]), sizeof sums[i]);

	for (int half = 0; half < 2; half++) { // Each half of the inner dimension has its own registers.
		T rows[2][64], columns[64];
		widen_pairs(w.reg(a_slots[2 * half]), rows[0]);
		widen_pairs(w.reg(a_slots[2 * half + 1]), rows[1]);
		widen_pairs(w.reg(b_slots[half]), columns);
		for (int i = 0; i < 4; i++) add_products(sums[i], rows[i / 2], columns + 8 * (i % 2));
	}

	for (int i = 0; i < 4; i++) {
		float *d = w.reg<float>(d_slots[i]);
		EACH_LANE d[lane] = canonical(sums[i][lane]);
	}
}

// mma computes d [16,8] = a [16,16]·b [16,8] + c. Its operands are 4 registers of d, 4 of a, 2 of b
// and 4 of c. See "Matrix Fragments for mma.m16n8k16" in the PTX manual for their layout.
void mma(Warp &w, const Instruction &in) {
	if (w.block->launch->coarse) {
		mma_with<double>(w, in);
	} else {
		mma_with<float>(w, in);
	}
}

} // namespace emulated
