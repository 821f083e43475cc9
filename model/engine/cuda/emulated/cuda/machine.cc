// This file schedules blocks, warps and lanes.
//
// The lanes of a warp advance together. After a branch, those with the lowest program counter go
// first, so that they reconverge. Each warp of a block runs to the next barrier in turn.
#include "parallel.h"
#include "warp.h"
#include <algorithm>
#include <cstring>

namespace emulated {

void fail(const Warp &w, const Instruction &in, int lane, const std::string &what, Result result) {
	using std::to_string;
	const Kernel &k = *w.block->launch->kernel;
	std::string who = lane == whole_warp ? "warp " + to_string(w.index) : "thread " + to_string(32 * w.index + lane);
	throw Failure{result, std::string("kernel ") + k.name + ", line " + to_string(in.line) + " of the PTX for sm_" +
	                          to_string(k.target) + ": " + who + " of block " + to_string(w.block->number) + " " + what};
}

namespace {

// suspend makes lanes wait at pc, together with any that already do.
void suspend(Warp &w, int pc, u32 lanes) {
	if (!lanes) return;
	auto p = std::find_if(w.paths.begin(), w.paths.end(), [&](Warp::Path p) { return p.pc >= pc; });
	if (p != w.paths.end() && p->pc == pc) p->mask |= lanes;
	else w.paths.insert(p, {pc, lanes});
}

void activate(Warp &w, u32 mask) {
	if (w.mask == mask) return;
	w.mask = mask;
	EACH_LANE w.on[lane] = mask >> lane & 1;
}

// is_blocked reports whether the lanes need others to execute an instruction.
bool is_blocked(const Warp &w, const Instruction &in, u32 lanes) {
	return in.form.kind == Collective ? lanes != all_lanes : in.form.kind == Barrier && lanes != w.alive;
}

// lanes_taking returns the active lanes whose predicate for a branch is true.
u32 lanes_taking(Warp &w, const Instruction &branch) {
	const u32 *predicate = w.reg(branch.operands[1]);
	u32 lanes = 0;
	EACH_LANE lanes |= (predicate[lane] & 1) << lane;
	return lanes & w.mask;
}

void exit_lanes(Warp &w, const Instruction &in) {
	EACH_ACTIVE_LANE {
		if (!w.copies[lane].empty()) fail(w, in, lane, "exits without waiting for its copies to shared memory");
	}
	w.alive &= ~w.mask;
}

// run_path runs the active lanes from pc until they branch, are blocked, or reach the lanes that wait
// at `join`. It returns the barrier that the warp has reached, if any.
const Instruction *run_path(Warp &w, const Instruction *code, int pc, int join) {
	for (; pc != join; pc++) {
		const Instruction &in = code[pc];
		if (in.form.kind != Plain && is_blocked(w, in, w.mask)) break;

		if (in.form.run) {
			in.form.run(w, in);
			pc += in.form.fused;
		} else if (in.form.kind == Branch) {
			u32 taken = lanes_taking(w, in);
			if (!taken) continue;
			if (taken == w.mask && w.paths.empty()) { // No other lanes could go first.
				pc = in.operands[0] - 1;
				continue;
			}
			suspend(w, in.operands[0], taken);
			suspend(w, pc + 1, w.mask & ~taken);
			return nullptr;
		} else if (in.form.kind == Barrier) {
			suspend(w, pc + 1, w.mask);
			return &in;
		} else {
			exit_lanes(w, in);
			return nullptr;
		}
	}

	suspend(w, pc, w.mask);
	return nullptr;
}

// advance runs a warp to its next barrier, which it returns, or to its end.
const Instruction *advance(Warp &w, const Instruction *code) {
	while (!w.paths.empty()) {
		auto ready = std::find_if(w.paths.begin(), w.paths.end(),
		    [&](Warp::Path p) { return !is_blocked(w, code[p.pc], p.mask); });
		if (ready == w.paths.end())
			fail(w, code[w.paths[0].pc], whole_warp, "hangs, because some lanes do not reach this instruction");

		Warp::Path path = *ready;
		auto following = w.paths.erase(ready);
		int join = following == w.paths.end() ? -1 : following->pc;
		activate(w, path.mask);
		if (const Instruction *barrier = run_path(w, code, path.pc, join)) return barrier;
	}
	return nullptr;
}

// Runner executes blocks on one host thread.
struct Runner {
	Block block;
	Warp warps[32];
	// frames holds the slots of each warp of each program, so that constants are written only once.
	std::map<std::pair<const Program *, int>, std::vector<Slot>> frames;
};

Slot *frame_of(Runner &r, const Program &program, int warp) {
	std::vector<Slot> &slots = r.frames[{&program, warp}];
	if (slots.empty()) {
		slots.resize(program.slots);
		for (Constant c : program.constants) {
			if (c.wide) std::fill_n((u64 *)&slots[c.slot], 32, c.value);
			else std::fill_n((u32 *)&slots[c.slot], 32, c.value);
		}
	}
	return slots.data();
}

void start_warp(Runner &r, const Program &program, int index) {
	const Launch &l = *r.block.launch;
	Warp &w = r.warps[index];
	w.block = &r.block;
	w.index = index;
	w.slots = frame_of(r, program, index);
	w.alive = all_lanes >> (32 - std::min(32u, l.threads - 32 * index));
	w.paths = {{0, w.alive}};
	EACH_LANE w.copies[lane].clear();

	// These are the specialRegisters of ptx_registers.go.
	size_t n = r.block.number;
	const u32 special[] = {
	    32u * index, l.threads,
	    u32(n % l.grid[0]), u32(n / l.grid[0] % l.grid[1]), u32(n / l.grid[0] / l.grid[1]),
	    l.grid[0], l.grid[1], l.grid[2],
	};
	for (size_t slot = 0; slot < std::size(special); slot++) std::fill_n(w.reg(slot), 32, special[slot]);
	EACH_LANE w.reg(0)[lane] += lane;
}

// start_block fills shared memory with NaN.
void start_block(Block &b, const Launch &l, const Program &program, size_t number) {
	b.launch = &l;
	b.number = number;
	for (size_t i = 0; i < max_windows; i++) {
		int size = i < program.shared.size() ? program.shared[i] : 0;
		b.sizes[i] = size < 0 ? l.shared : size;
		memset(b.shared + i * window_size, 0xff, b.sizes[i]);
	}
}

void run_block(const Launch &l, const Program &program, size_t number) {
	static thread_local Runner *runner;
	if (!runner) {
		runner = new Runner;
		runner->block.barriers = 0;
	}

	Block &b = runner->block;
	u32 warps = (l.threads + 31) / 32;
	start_block(b, l, program, number);
	for (u32 i = 0; i < warps; i++) start_warp(*runner, program, i);

	const Instruction *barrier;
	u32 round = 0;
	do {
		barrier = nullptr;
		b.barriers++;
		round++;
		for (u32 i = 0; i < warps; i++) {
			// A seed reverses the order of the warps, and rotates it after each barrier.
			Warp &w = runner->warps[l.seed ? (l.seed * round % warps + warps - i) % warps : i];
			const Instruction *reached = advance(w, program.code.data());
			if (reached && barrier && reached != barrier)
				fail(w, *reached, whole_warp, "waits at another barrier than an earlier warp");
			if (reached) barrier = reached;
		}
	} while (barrier);
}

} // namespace

void run(const Launch &l) {
	const Program &program = l.kernel->program();
	size_t blocks = (size_t)l.grid[0] * l.grid[1] * l.grid[2];
	auto run_one = [&](size_t i) { run_block(l, program, l.seed % 2 ? blocks - 1 - i : i); };
	if (!l.check) return emulated_parallel(blocks, run_one);

	forget_accesses();
	for (size_t i = 0; i < blocks; i++) run_one(i);
}

} // namespace emulated
