// This file implements the ThreadSanitizer and UBSan hooks for instrumented kernels, replacing the
// sanitizer runtimes.
//
// Two threads race if they access the same byte, at least one writes, and no __syncthreads
// separates them. Within a warp, __syncwarp also orders accesses, but a shuffle does not. Blocks of
// a launch are never ordered.
#include "api.h"
#include "threads.h"
#include <cstdio>
#include <cstring>
#include <dlfcn.h>
#include <memory>
#include <unordered_map>

namespace emulated {

namespace {

struct Access {
	uint64_t launch; // 0: none
	size_t block;
	unsigned barriers, synchronizations;
	int warp, thread; // `several` if multiple threads accessed it since the last barrier
	void *code;
};
constexpr int several = -1;

// line_of resolves a code address to file:line with addr2line, if possible.
std::string line_of(void *code) {
	Dl_info library;
	char command[600], line[300] = "unknown line";
	if (!dladdr(code, &library)) return line;
	// Subtract one to get the call rather than the return address.
	snprintf(command, sizeof command, "addr2line -s -e '%s' %#zx 2>/dev/null", library.dli_fname,
	    (char *)code - (char *)library.dli_fbase - 1);
	if (FILE *out = popen(command, "r")) {
		if (fgets(line, sizeof line, out)) line[strcspn(line, " \n")] = 0;
		pclose(out);
	}
	return line;
}

struct Byte {
	Access write, read;
};

constexpr size_t page = 256;
typedef Byte Page[page];

Byte &byte_at(uintptr_t a) {
	static auto *pages = new std::unordered_map<uintptr_t, std::unique_ptr<Page>>;
	static uintptr_t last;
	static Page *found;
	static uint64_t launch;
	if (launch != block.launch) { // Earlier launches cannot race with this one.
		launch = block.launch;
		if (pages->size() > 4096) pages->clear(), found = nullptr;
	}
	if (!found || last != a / page) {
		auto &p = (*pages)[last = a / page];
		if (!p) p.reset((Page *)new Page());
		found = p.get();
	}
	return (*found)[a % page];
}

// together reports whether two accesses are unordered.
bool together(const Access &before, const Access &now, bool shared) {
	if (before.launch != now.launch) return false;
	if (before.block != now.block) return !shared;
	if (before.thread == now.thread || before.barriers != now.barriers) return false;
	return before.warp != now.warp || before.synchronizations == now.synchronizations;
}

[[noreturn]] void race(const char *does, const Access &now, const Access &other, const char *did, const void *p,
    bool shared) {
	char text[500], who[40] = "several threads";
	if (other.thread != several) snprintf(who, sizeof who, "thread %d", other.thread);
	snprintf(text, sizeof text, "%s (%s) %s that %s of block %zu %s (%s), with no barrier between", does,
	    line_of(now.code).c_str(), shared ? "shared memory" : describe(p).c_str(), who, other.block, did,
	    line_of(other.code).c_str());
	fail(text);
}

void access(const void *p, size_t n, size_t alignment, bool writes, void *code) {
	Thread *t = block.current;
	// Most accesses are to the thread's own stack, above this function's frame.
	if (!t || size_t((char *)p - (char *)__builtin_frame_address(0)) < 16 << 10) return;
	bool shared = in_shared(p);
	if (!shared && !on_device(p)) return; // thread-private or emulator memory
	if ((uintptr_t)p % alignment) fail(("accesses a misaligned address (" + line_of(code) + ")").c_str());
	if (!shared && !inside((DevicePointer)p, n))
		fail(("accesses " + describe(p) + " (" + line_of(code) + ")").c_str());
	Access now{block.launch, block.number, block.barriers, t->warp->synchronizations, (int)t->warp_index,
	    int(t->warp_index * 32 + t->lane), code};
	for (size_t i = 0; i < n; i++) {
		Byte &b = byte_at((uintptr_t)p + i);
		if (together(b.write, now, shared)) race(writes ? "writes" : "reads", now, b.write, "wrote", p, shared);
		if (writes) {
			if (together(b.read, now, shared)) race("writes", now, b.read, "read", p, shared);
			b.write = now;
		} else {
			Access before = b.read;
			b.read = now;
			if (!together(before, now, shared)) continue;
			b.read.thread = several;
			if (before.warp != now.warp) b.read.warp = several;
		}
	}
}

struct Place {
	const char *file;
	uint32_t line, column;
};

[[noreturn]] void fail_at(const Place *p, const char *what) {
	char text[300];
	const char *slash = strrchr(p->file, '/');
	snprintf(text, sizeof text, "%s (%s:%u)", what, slash ? slash + 1 : p->file, p->line);
	fail(text);
}

} // namespace
} // namespace emulated

using namespace emulated;

#define HERE __builtin_return_address(0)
#define ACCESS(n)                                                                             \
	extern "C" void __tsan_read##n(void *p) { access(p, n, n, false, HERE); }                 \
	extern "C" void __tsan_write##n(void *p) { access(p, n, n, true, HERE); }                 \
	extern "C" void __tsan_unaligned_read##n(void *p) { access(p, n, 1, false, HERE); }       \
	extern "C" void __tsan_unaligned_write##n(void *p) { access(p, n, 1, true, HERE); }
ACCESS(1)
ACCESS(2)
ACCESS(4)
ACCESS(8)
ACCESS(16)
extern "C" void __tsan_read_range(void *p, size_t n) { access(p, n, 1, false, HERE); }
extern "C" void __tsan_write_range(void *p, size_t n) { access(p, n, 1, true, HERE); }
extern "C" void __tsan_func_entry(void *) {}
extern "C" void __tsan_func_exit() {}
extern "C" void __tsan_init() {}

#define UNDEFINED(name, what) \
	extern "C" void __ubsan_handle_##name##_abort(const Place *p, void *, void *) { fail_at(p, what); }
UNDEFINED(out_of_bounds, "uses an index beyond the array's end")
UNDEFINED(type_mismatch_v1, "accesses a misaligned address or one beyond an object's end")
UNDEFINED(shift_out_of_bounds, "shifts by an out-of-range count")
UNDEFINED(divrem_overflow, "divides by zero")
UNDEFINED(add_overflow, "adds integers whose sum overflows")
UNDEFINED(sub_overflow, "subtracts integers whose difference overflows")
UNDEFINED(mul_overflow, "multiplies integers whose product overflows")
UNDEFINED(negate_overflow, "negates the smallest integer")
