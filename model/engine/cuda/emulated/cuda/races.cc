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

	void split() {
		cell_size /= 2;
		cells.resize(2 * cells.size());
		for (size_t i = cells.size() - 1; i > 0; i--) cells[i] = cells[i / 2];
	}
};

// Checked launches run on one thread at a time, under the driver's lock.
struct Shadow {
	std::unordered_map<uintptr_t, Page> pages;
	uintptr_t recent_number = 0;
	Page *recent = nullptr;

	Page &page_of(const char *p) {
		uintptr_t number = (uintptr_t)p / page_size;
		if (number != recent_number) recent = &pages[number];
		recent_number = number;
		return *recent;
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

} // namespace

void forget_accesses() { shadow = Shadow(); }

void check_race(const Warp &w, const Instruction &in, int lane, const char *p, u32 size, bool writes) {
	const Block &b = *w.block;
	bool shared = size_t(p - b.shared) < sizeof b.shared;
	Access now{in.line, int(b.number), b.barriers, u16(w.barriers), s8(w.index), s8(lane)};
	auto report = [&](const Access &earlier, const char *did) {
		fail(w, in, lane, (writes ? "writes " : "reads ") + (shared ? "shared memory" : describe(p) + ",") + " that " +
		                      threads_of(earlier) + did + " at line " + std::to_string(earlier.line) +
		                      ", with no barrier between");
	};

	Page &page = shadow.page_of(p);
	while (page.cell_size > size) page.split();
	int shift = __builtin_ctz(page.cell_size);
	Cell *cell = &page.cells[(uintptr_t)p % page_size >> shift];

	for (Cell *end = cell + (size >> shift); cell < end; cell++) {
		if (is_unordered(cell->write, now, shared)) report(cell->write, " wrote");
		bool concurrent_read = is_unordered(cell->read, now, shared);
		if (writes && concurrent_read) report(cell->read, " read");

		if (writes) cell->write = now;
		else cell->read = concurrent_read ? merged(cell->read, now) : now;
	}
}

} // namespace emulated
