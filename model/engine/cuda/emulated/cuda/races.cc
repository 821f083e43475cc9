// This file detects data races in shared and global memory.
//
// Two threads race if they access the same byte, at least one writes, and no __syncthreads
// separates them. Within a warp, __syncwarp also orders accesses, but a shuffle does not. Blocks of
// a launch are never ordered.
#include "warp.h"
#include <unordered_map>

namespace emulated {

namespace {

// `several` replaces the lane, warp or block of reads that are not ordered with each other.
constexpr int several = whole_warp;

struct Access {
	int line = 0; // 0 if there has been no access
	int block;
	u32 block_barriers;
	u16 warp_barriers;
	s8 warp, lane;
};

// Cell holds the latest accesses to a range of bytes.
struct Cell {
	Access write, read;
};

// Page describes page_size bytes. Its cells are only as small as the smallest access to it, so a
// vector access usually checks one cell.
constexpr size_t page_size = 256;
struct Page {
	u32 cell_size = 16;
	std::vector<Cell> cells = std::vector<Cell>(page_size / 16);

	[[gnu::noinline]] void split() {
		cell_size /= 2;
		cells.resize(2 * cells.size());
		for (size_t i = cells.size() - 1; i > 0; i--) cells[i] = cells[i / 2];
	}
};

// Checked launches run on one thread at a time, under the driver's lock.
struct Shadow {
	std::unordered_map<uintptr_t, Page> pages;

	// The lanes of a warp often access different pages, and a lookup in the map needs a division.
	struct Recent {
		uintptr_t number = 0;
		Page *page = nullptr;
	} recent[1024];

	Page &page_of(const char *p) {
		uintptr_t number = (uintptr_t)p / page_size;
		Recent &r = recent[number % std::size(recent)];
		if (r.number != number) r = {number, &pages[number]};
		return *r.page;
	}
};
Shadow &shadow = *new Shadow;

bool is_unordered(const Access &earlier, const Access &now, bool shared) {
	if (!earlier.line) return false;
	if (earlier.block != now.block) return !shared; // Each block has its own shared memory.
	if (earlier.block_barriers != now.block_barriers) return false;
	if (earlier.warp != now.warp) return true;
	return earlier.warp_barriers == now.warp_barriers && (earlier.lane != now.lane || now.lane == several);
}

// merged returns a read that also stands for an earlier, unordered one.
Access merged(const Access &earlier, Access now) {
	now.lane = several;
	if (earlier.warp != now.warp) now.warp = several;
	if (earlier.block != now.block) now.block = several;
	return now;
}

std::string threads_of(const Access &a) {
	if (a.block == several) return "several blocks";
	std::string block = " of block " + std::to_string(a.block);
	if (a.warp == several) return "several warps" + block;
	if (a.lane == several) return "warp " + std::to_string(a.warp) + block;
	return "thread " + std::to_string(32 * a.warp + a.lane) + block;
}

Access access_of(const Warp &w, const Instruction &in, int lane) {
	return {in.line, int(w.block->number), w.block->barriers, u16(w.barriers), s8(w.index), s8(lane)};
}

bool is_shared(const Block &b, const char *p) { return size_t(p - b.shared) < sizeof b.shared; }

[[noreturn, gnu::noinline]] void report(const Warp &w, const Instruction &in, int lane, const char *p, bool writes,
    const Access &earlier, const char *did) {
	std::string place = is_shared(*w.block, p) ? "shared memory" : describe(p) + ",";
	fail(w, in, lane,
	    (writes ? "writes " : "reads ") + place + " that " + threads_of(earlier) + did + " at line " +
	        std::to_string(earlier.line) + ", with no barrier between");
}

[[gnu::always_inline]] inline void record(
    const Warp &w, const Instruction &in, Access now, const char *p, u32 size, bool writes) {
	bool shared = is_shared(*w.block, p);
	Page &page = shadow.page_of(p);
	while (page.cell_size > size) page.split();
	int shift = __builtin_ctz(page.cell_size);
	Cell *cell = &page.cells[(uintptr_t)p % page_size >> shift];

	for (Cell *end = cell + (size >> shift); cell < end; cell++) {
		if (is_unordered(cell->write, now, shared)) report(w, in, now.lane, p, writes, cell->write, " wrote");
		bool concurrent_read = is_unordered(cell->read, now, shared);
		if (writes && concurrent_read) report(w, in, now.lane, p, writes, cell->read, " read");

		if (writes) cell->write = now;
		else cell->read = concurrent_read ? merged(cell->read, now) : now;
	}
}

} // namespace

void forget_accesses() { shadow = Shadow(); }

void check_race(const Warp &w, const Instruction &in, int lane, const char *p, u32 size, bool writes) {
	record(w, in, access_of(w, in, lane), p, size, writes);
}

void check_races(const Warp &w, const Instruction &in, char *const *pointers, u32 size, bool writes) {
	Access now = access_of(w, in, 0);
	EACH_ACTIVE_LANE {
		now.lane = lane;
		record(w, in, now, pointers[lane], size, writes);
	}
}

} // namespace emulated
