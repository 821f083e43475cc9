// This header defines the state of a running block and its warps.
#pragma once
#include "fault.h"
#include "kernel.h"
#include <type_traits>

namespace emulated {

using u8 = uint8_t;
using u16 = uint16_t;
using u32 = uint32_t;
using u64 = uint64_t;
using s8 = int8_t;
using s16 = int16_t;
using s32 = int32_t;
using s64 = int64_t;

// Stored is the type in which a slot holds a T.
template <class T> using Stored = std::conditional_t<(sizeof(T) < 4), u32, T>;

// EACH_LANE loops over all lanes, which the compiler can vectorize. EACH_ACTIVE_LANE loops over
// those that execute the current instruction of the warp w.
#define EACH_LANE _Pragma("GCC unroll 4") for (int lane = 0; lane < 32; lane++)
#define EACH_ACTIVE_LANE for (u32 rest = w.mask, lane; rest && (lane = __builtin_ctz(rest), true); rest &= rest - 1)

constexpr u32 all_lanes = ~0u;

// Each shared variable has its own window of addresses. These constants must equal those in package
// ptx.
constexpr u32 window_size = 1 << 18, max_windows = 8;

// generic_shared is the generic address of shared memory. Kernels only test its alignment.
constexpr u64 generic_shared = 1ull << 62;

// Slot holds a register of each lane. A 64-bit register takes two slots.
struct alignas(64) Slot {
	u32 lanes[32];
};

struct Block {
	const Launch *launch;
	size_t number; // index in the grid, with x varying fastest
	u32 barriers;  // counts the barriers of all blocks that have used this object
	u32 sizes[max_windows];
	alignas(64) char shared[max_windows * window_size];
};

struct Warp {
	// Path is a set of lanes that wait to execute the instruction at pc.
	struct Path {
		int pc;
		u32 mask;
	};

	// Copy is a pending cp.async, which reads `filled` bytes and zeroes the rest.
	struct Copy {
		char *to, *from;
		u32 size, filled;
	};

	alignas(64) u32 on[32] = {}; // the bits of mask, one per element
	u32 mask = 0;                // the lanes that execute the current instruction
	u32 alive;                   // the lanes that have not exited
	u32 barriers = 0;            // counts __syncwarp
	int index;
	Block *block;
	Slot *slots;
	std::vector<Path> paths; // sorted by pc
	std::vector<Copy> copies[32];

	template <class T = u32> T *reg(int slot) { return (T *)(slots + slot); }

	// put writes a register in the active lanes.
	template <class T> void put(int slot, const T (&values)[32]) {
		T *__restrict to = reg<T>(slot);
		if (mask == all_lanes) {
			EACH_LANE to[lane] = values[lane];
			return;
		}
		EACH_LANE {
			T old = to[lane], fresh = values[lane]; // Unconditional loads let the compiler blend.
			to[lane] = on[lane] ? fresh : old;
		}
	}
};

// whole_warp stands for a lane in an instruction that the warp executes as a unit.
constexpr int whole_warp = -1;

// fail aborts the launch. `what` continues a sentence whose subject is the thread.
[[noreturn]] void fail(const Warp &w, const Instruction &in, int lane, const std::string &what,
    Result result = launch_failed);

// check_race records an access and fails if it races with an earlier one. size is a power of two of
// at most 16, and p is aligned to it. check_races does so for each active lane, which is faster than a
// call for each. forget_accesses starts a new launch.
void check_race(const Warp &w, const Instruction &in, int lane, const char *p, u32 size, bool writes);
void check_races(const Warp &w, const Instruction &in, char *const *pointers, u32 size, bool writes);
void forget_accesses();

} // namespace emulated
