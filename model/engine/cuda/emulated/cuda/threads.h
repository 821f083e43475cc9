// The threads of a block are fibers on one host thread. Each runs until it blocks, and threads that
// never block share a stack.
#pragma once
#include <cstddef>
#include <cstdint>
#include <string>
#include <vector>

struct dim3 {
	unsigned x = 1, y = 1, z = 1;
};

namespace emulated {

struct Warp;
struct Runner;

// Copy is a pending asynchronous copy to shared memory. A null `from` writes zeros.
struct Copy {
	void *to;
	const void *from;
	size_t size;
};

struct Thread {
	void *stack_pointer; // saved while suspended
	Thread *next;        // in a List
	Warp *warp;
	dim3 index;
	unsigned warp_index, lane;
	std::vector<Copy> copies;
};

struct List {
	Thread *first = nullptr, *last = nullptr;

	void push(Thread *t) {
		t->next = nullptr;
		if (first) last->next = t;
		else first = t;
		last = t;
	}
	void append(List &l) {
		if (!l.first) return;
		if (first) last->next = l.first;
		else first = l.first;
		last = l.last;
		l.first = nullptr;
	}
	Thread *pop() {
		Thread *t = first;
		if (t) first = t->next;
		return t;
	}
};

// Operation is a warp-wide collective.
enum Operation : uint32_t { synchronize, shuffle, vote, multiply, load, transpose };

// Rendezvous is a group of lanes that wait for each other.
struct Rendezvous {
	uint32_t mask;
	Operation operation;
	uint32_t arrived;
	List waiting;
};

struct alignas(64) Warp {
	uint32_t ended; // mask of exited or nonexistent lanes
	unsigned synchronizations;
	int meetings;
	Rendezvous meeting[32];
	// These arrays hold the inputs and outputs of collectives.
	alignas(32) uint64_t value[32];
	alignas(32) uint64_t result[32];
	int from[32];
	uint32_t loaded[32][4];
	alignas(32) uint32_t a[4][32], b[2][32]; // fragments of mma16816
	alignas(32) float c[2][32][2];
};

// Block is the thread block that a host thread is running.
struct Block {
	Runner *runner;
	const char *kernel;
	Thread *current; // nullptr while no kernel runs
	dim3 index, size, grid;
	uint64_t launch;
	int capability; // 75 for sm_75
	size_t number; // index in the grid
	char *dynamic_shared;
	size_t dynamic_size;
	List ready;   // runnable threads
	List barrier; // threads at __syncthreads
	unsigned at_barrier, alive;
	unsigned barriers; // number of completed barriers
};

// The initial-exec TLS model makes threadIdx a single load. Static TLS space is scarce, so this
// variable has its own library, separate from the kernels' shared memory.
extern __thread Block block __attribute__((tls_model("initial-exec"), visibility("default")));

// in_shared reports whether p is in shared memory. Only instrumented builds track static variables.
bool in_shared(const void *p);

// pause suspends the current thread until it is added to the ready list.
void pause();

// where names the kernel and the current thread, for messages.
std::string where();

// fail aborts the launch with a message about the current thread.
[[noreturn]] void fail(const char *what);

// meet synchronizes the lanes in mask. The last to arrive runs `all` before any lane continues.
template <class All> static inline void meet(uint32_t mask, Operation operation, All all) {
	Thread *me = block.current;
	Warp *w = me->warp;
	if (!(mask >> me->lane & 1)) fail("calls a warp function without being in its mask");
	if (mask & w->ended) fail("waits for a lane that has exited");
	Rendezvous *m = w->meeting, *end = m + w->meetings;
	while (m < end && (m->mask != mask || m->operation != operation)) m++;
	if (m == end) {
		w->meetings++;
		m->mask = mask, m->operation = operation, m->arrived = 0;
		m->waiting.first = nullptr;
	}
	m->arrived |= 1u << me->lane;
	if (m->arrived != mask) {
		m->waiting.push(me);
		pause();
		return;
	}
	all(*w);
	if (operation == synchronize) w->synchronizations++;
	block.ready.append(m->waiting);
	*m = w->meeting[--w->meetings];
}

} // namespace emulated
