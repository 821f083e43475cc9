#include "threads.h"
#include "fault.h"
#include "kernel.h"
#include "parallel.h"
#include "switch.h"
#include <atomic>
#include <cstddef>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <random>
#include <sys/mman.h>
#include <utility>
#include <vector>

// These symbols delimit the __shared__ variables in instrumented builds.
extern "C" __attribute__((weak, visibility("hidden"))) char __start_emulated_shared, __stop_emulated_shared;

namespace emulated {

bool in_shared(const void *p) {
	char *a = (char *)p;
	return (a >= &__start_emulated_shared && a < &__stop_emulated_shared) ||
	    (a >= block.dynamic_shared && a < block.dynamic_shared + block.dynamic_size);
}

constexpr unsigned max_threads = 1024;
// Stacks are an odd number of cache lines apart, to avoid cache set conflicts.
constexpr size_t stack_size = (64 << 10) + 9 * 64;

// Runner executes blocks on one host thread.
struct Runner {
	const Kernel *kernel;
	const void *args;

	Thread threads[max_threads];
	Warp warps[max_threads / 32];
	unsigned count, started;      // total and started threads of the block
	unsigned order[max_threads]; // start order

	char *stacks;
	unsigned stacks_used;
	std::vector<char *> idle; // tops of reusable stacks
	char *stack;              // top of the stack being started
	void *host;               // saved stack pointer of run_block

	bool permuted;
	std::minstd_rand random;
	std::vector<std::max_align_t> shared;
	std::string message; // why the block failed

	Runner() {
		stacks = (char *)mmap(nullptr, max_threads * stack_size, PROT_READ | PROT_WRITE,
		    MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
		if (stacks == MAP_FAILED) abort();
		idle.reserve(max_threads);
	}
	~Runner() { munmap(stacks, max_threads * stack_size); }
};

namespace {

struct Launch {
	const Kernel &kernel;
	dim3 grid, size;
	size_t shared;
	const void *args;
	uint64_t number;
	long seed; // seeds the start order; 0 uses index order
};

Thread *next_unstarted(Runner &r) {
	return r.started < r.count ? &r.threads[r.order[r.started++]] : nullptr;
}

Thread *next_ready(Runner &r) {
	Thread *t = block.ready.pop();
	if (t && r.permuted)
		for (unsigned n = r.random() % 4; n && block.ready.first; n--) {
			block.ready.push(t);
			t = block.ready.pop();
		}
	return t;
}

void open_barrier() {
	block.at_barrier = 0;
	block.barriers++;
	block.ready.append(block.barrier);
}

// end_thread marks the current thread as exited, which excludes it from barriers.
void end_thread() {
	Thread *t = block.current;
	if (!t->copies.empty()) fail("ends without waiting for its copies to shared memory");
	t->warp->ended |= 1u << t->lane;
	if (--block.alive == block.at_barrier) open_barrier();
}

// run_threads is the fiber entry point. It runs new threads until a suspended one is ready or none
// remain.
void run_threads() {
	Runner &r = *block.runner;
	char *stack = r.stack;
	for (;;) {
		r.kernel->run(r.args);
		end_thread();
		Thread *t = next_ready(r);
		if (!t && (t = next_unstarted(r))) {
			block.current = t;
			continue;
		}
		r.idle.push_back(stack);
		block.current = t;
		void *never;
		emulated_switch_stack(&never, t ? t->stack_pointer : r.host);
	}
}

void *take_stack(Runner &r) {
	if (r.idle.empty()) {
		r.stack = r.stacks + ++r.stacks_used * stack_size;
	} else {
		r.stack = r.idle.back();
		r.idle.pop_back();
	}
	return new_stack(r.stack, run_threads);
}

// prepare initializes the calling thread's runner for a launch.
void prepare(const Launch &l) {
	if (!block.runner) block.runner = new Runner;
	Runner &r = *block.runner;
	r.kernel = &l.kernel;
	r.args = l.args;
	r.count = l.size.x * l.size.y * l.size.z;
	for (unsigned i = 0; i < r.count; i++) {
		dim3 index{i % l.size.x, i / l.size.x % l.size.y, i / l.size.x / l.size.y};
		Thread &t = r.threads[i];
		t.warp = &r.warps[i / 32];
		t.index = index;
		t.warp_index = i / 32;
		t.lane = i % 32;
		r.order[i] = i;
	}
	r.shared.resize(l.shared / sizeof(std::max_align_t) + 1);
	r.permuted = l.seed;
	block.kernel = l.kernel.name;
	block.launch = l.number;
	block.capability = setting("CAPABILITY", 90);
	block.dynamic_shared = (char *)r.shared.data();
	block.dynamic_size = l.shared;
	block.size = l.size;
	block.grid = l.grid;
}

void run_block(Runner &r, dim3 index) {
	block.index = index;
	block.alive = r.count;
	block.at_barrier = 0;
	block.ready.first = block.barrier.first = nullptr;
	for (unsigned w = 0; w * 32 < r.count; w++) {
		unsigned lanes = r.count - w * 32;
		r.warps[w].ended = lanes < 32 ? ~0u << lanes : 0;
		r.warps[w].meetings = 0;
	}
	if (r.permuted)
		for (unsigned i = r.count; i > 1; i--) std::swap(r.order[i - 1], r.order[r.random() % i]);
	// Poison shared memory with NaN.
	memset(r.shared.data(), 0xff, r.shared.size() * sizeof r.shared[0]);
	if (&__start_emulated_shared)
		memset(&__start_emulated_shared, 0xff, &__stop_emulated_shared - &__start_emulated_shared);
	r.started = r.stacks_used = 0;
	r.idle.clear();
	r.message.clear();
	block.current = next_unstarted(r);
	emulated_switch_stack(&r.host, take_stack(r));
	if (r.message.empty() && block.alive) {
		char text[300];
		snprintf(text, sizeof text,
		    "kernel %s: block (%u,%u,%u) hangs: %u threads wait at __syncthreads, %u in warp functions, %u have exited",
		    block.kernel, index.x, index.y, index.z, block.at_barrier, block.alive - block.at_barrier,
		    r.count - block.alive);
		r.message = text;
	}
	if (!r.message.empty()) throw Failure{launch_failed, r.message};
}

} // namespace

void pause() {
	Runner &r = *block.runner;
	Thread *me = block.current, *t = next_ready(r);
	void *to = t ? t->stack_pointer : (t = next_unstarted(r)) ? take_stack(r) : r.host;
	block.current = t;
	emulated_switch_stack(&me->stack_pointer, to);
}

std::string where() {
	char text[200];
	dim3 t = block.current->index, b = block.index;
	snprintf(text, sizeof text, "kernel %s: thread (%u,%u,%u) of block (%u,%u,%u)", block.kernel, t.x, t.y, t.z, b.x,
	    b.y, b.z);
	return text;
}

void fail(const char *what) {
	Runner &r = *block.runner;
	r.message = where() + " " + what;
	block.current = nullptr;
	void *never;
	emulated_switch_stack(&never, r.host);
	abort();
}

void launch(const Kernel &k, dim3 grid, dim3 size, size_t shared, const void *args) {
	static std::atomic<uint64_t> launches;
	static __thread uint64_t prepared;
	Launch l{k, grid, size, shared, args, ++launches, setting("SEED", 0)};
	size_t n = (size_t)grid.x * grid.y * grid.z;
	emulated_parallel(n, [&](size_t i) {
		if (prepared != l.number) prepare(l), prepared = l.number;
		if (l.seed) {
			block.runner->random.seed(l.seed * 1000003 + i);
			if (l.seed % 2) i = n - 1 - i;
		}
		block.number = i;
		run_block(*block.runner, {unsigned(i % grid.x), unsigned(i / grid.x % grid.y), unsigned(i / grid.x / grid.y)});
	});
}

} // namespace emulated

void __syncthreads() {
	using namespace emulated;
	if (++block.at_barrier == block.alive) return open_barrier();
	block.barrier.push(block.current);
	pause();
}
