// Kernels register themselves when the library is loaded.
#pragma once
#include "threads.h"
#include <cstring>

namespace emulated {

struct Kernel {
	const char *name;
	size_t args;          // argument size in bytes
	unsigned threads;     // maximum block size
	void (*run)(const void *args); // runs one thread
	Kernel *next;

	static inline Kernel *first;
	static Kernel *find(const char *name) {
		Kernel *k = first;
		while (k && strcmp(k->name, name)) k = k->next;
		return k;
	}

	Kernel(const char *name, size_t args, unsigned threads, void (*run)(const void *))
	    : name(name), args(args), threads(threads), run(run), next(first) {
		first = this;
	}
};

// threads_of returns the first argument of __launch_bounds__.
constexpr unsigned threads_of(unsigned threads, unsigned = 0) { return threads; }

// launch runs all blocks and rethrows a Failure.
void launch(const Kernel &k, dim3 grid, dim3 size, size_t shared, const void *args);

// multiply_tiles computes c += a·b on a warp's fragments.
void multiply_tiles(Warp &w);

} // namespace emulated
