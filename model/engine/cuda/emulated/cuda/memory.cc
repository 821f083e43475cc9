// Each allocation is filled with NaN and followed by a guard page. Addresses are never reused, so a
// use after free faults.
#include "api.h"
#include <algorithm>
#include <cstdlib>
#include <cstring>
#include <sys/mman.h>
#include <unistd.h>
#include <utility>
#include <vector>

using namespace emulated;

namespace emulated {

constexpr size_t page = 4096, alignment = 256;
constexpr size_t pattern_size = 16 << 20;

// pages_of returns the mapped size of an allocation, including its guard page.
static size_t pages_of(size_t n) { return (n + page - 1) / page * page + page; }
// where returns the allocation's offset in its first page.
static size_t where(size_t n) { return (pages_of(n) - page - n) / alignment * alignment; }

// Range is reserved address space. Addresses from `unused` on have never been allocated.
struct Range {
	char *first, *unused, *end;
};
static std::vector<Range> &ranges() {
	static auto *r = new std::vector<Range>;
	return *r;
}

// reserve returns n bytes of fresh, inaccessible address space, or nullptr.
static char *reserve(size_t n) {
	auto &all = ranges();
	if (all.empty() || n > size_t(all.back().end - all.back().unused)) {
		size_t size = std::max(n, (size_t)64 << 30);
		void *p = mmap(nullptr, size, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
		if (p == MAP_FAILED) return nullptr;
		all.push_back({(char *)p, (char *)p, (char *)p + size});
	}
	return std::exchange(all.back().unused, all.back().unused + n);
}

// fill_undefined fills p with NaN. Large allocations use copy-on-write pages.
static bool fill_undefined(char *p, size_t n) {
	static int pattern = -1;
	if (n < pattern_size) {
		if (mprotect(p, n, PROT_READ | PROT_WRITE)) return false;
		memset(p, setting("GARBAGE", 0xff), n);
		return true;
	}
	if (pattern < 0) {
		pattern = memfd_create("undefined", MFD_CLOEXEC);
		if (pattern < 0 || ftruncate(pattern, pattern_size)) return false;
		void *all = mmap(nullptr, pattern_size, PROT_READ | PROT_WRITE, MAP_SHARED, pattern, 0);
		if (all == MAP_FAILED) return false;
		memset(all, 0xff, pattern_size);
		munmap(all, pattern_size);
	}
	for (size_t i = 0; i < n; i += pattern_size)
		if (mmap(p + i, std::min(n - i, pattern_size), PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_FIXED | MAP_NORESERVE,
		        pattern, 0) == MAP_FAILED)
			return false;
	return true;
}

static std::map<DevicePointer, size_t> &allocations() {
	static auto *m = new std::map<DevicePointer, size_t>;
	return *m;
}
static std::map<DevicePointer, size_t> &pinned() {
	static auto *m = new std::map<DevicePointer, size_t>;
	return *m;
}

// holder returns the range that begins at or before p, or end().
static auto holder(std::map<DevicePointer, size_t> &m, DevicePointer p) {
	auto i = m.upper_bound(p);
	return i == m.begin() ? m.end() : --i;
}

static bool holds(std::map<DevicePointer, size_t> &m, DevicePointer p, size_t n) {
	auto i = holder(m, p);
	return i != m.end() && p + n <= i->first + i->second;
}

bool inside(DevicePointer p, size_t n) { return holds(allocations(), p, n); }

// on_device reports whether p is or was device memory.
static bool on_device(const void *p) {
	for (const Range &r : ranges())
		if ((char *)p >= r.first && (char *)p < r.end) return true;
	return false;
}

std::string describe(const void *p) {
	char text[200];
	DevicePointer a = (DevicePointer)p;
	auto i = holder(allocations(), a);
	if (!on_device(p)) {
		snprintf(text, sizeof text, "%p, which is not device memory", p);
	} else if (i == allocations().end() || a >= i->first + pages_of(i->second)) {
		snprintf(text, sizeof text, "%p, which has been freed", p);
	} else {
		size_t at = a - i->first, n = i->second;
		snprintf(text, sizeof text, "%p, %zu bytes %s an allocation of %zu bytes", p, at < n ? at : at - n,
		    at < n ? "into" : "past the end of", n);
	}
	return text;
}

static void release(Context &c, DevicePointer p, size_t n) {
	char *first = (char *)p - where(n);
	mmap(first, pages_of(n), PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED | MAP_NORESERVE, -1, 0);
	c.used -= n;
	allocations().erase(p);
}

void release_memory(Context &c) {
	for (auto &m : c.memory) release(c, m.first, m.second);
	c.memory.clear();
}

} // namespace emulated

// injected_failure counts an allocation, and reports whether DPT_EMULATED_FAILING selects it.
static bool injected_failure() {
	static long selected, count;
	long n = setting("FAILING", 0);
	count = n == selected ? count + 1 : 1;
	selected = n;
	return n && (count == n || count == n + 1);
}

API Result cuMemAlloc_v2(DevicePointer *p, size_t n) {
	Locked l(lock);
	if (Result r = usable()) return r;
	if (!n) return invalid_value;
	if (injected_failure() || current->used + n > (size_t)setting("MEMORY", 4l << 30)) {
		trace("out_of_memory");
		return out_of_memory;
	}
	char *first = reserve(pages_of(n));
	if (!first || !fill_undefined(first, pages_of(n) - page)) return out_of_memory;
	*p = (DevicePointer)(first + where(n));
	current->memory[*p] = allocations()[*p] = n;
	current->used += n;
	return success;
}

API Result cuMemFree_v2(DevicePointer p) {
	Locked l(lock);
	if (Result r = usable()) return r;
	auto i = current->memory.find(p);
	if (i == current->memory.end())
		return refuse(invalid_value, "%#lx was not allocated in this context", (long)p);
	Result r = finish();
	release(*current, p, i->second);
	current->memory.erase(i);
	return r;
}

API Result cuMemGetInfo_v2(size_t *free, size_t *total) {
	Locked l(lock);
	if (Result r = usable()) return r;
	*total = setting("MEMORY", 4l << 30);
	*free = *total - std::min(*total, current->used);
	return success;
}

API Result cuMemGetAddressRange_v2(DevicePointer *from, size_t *n, DevicePointer p) {
	Locked l(lock);
	auto i = holder(allocations(), p);
	if (!inside(p, 1)) return not_found;
	if (from) *from = i->first;
	if (n) *n = i->second;
	return success;
}

API Result cuMemHostAlloc(void **p, size_t n, unsigned) {
	Locked l(lock);
	if (Result r = usable()) return r;
	if (posix_memalign(p, page, n)) return out_of_memory;
	pinned()[(DevicePointer)*p] = n;
	return success;
}

API Result cuMemAllocHost_v2(void **p, size_t n) { return cuMemHostAlloc(p, n, 0); }

API Result cuMemFreeHost(void *p) {
	Locked l(lock);
	if (!pinned().erase((DevicePointer)p)) return invalid_value;
	finish();
	free(p);
	return success;
}

namespace {

Result checked(DevicePointer p, size_t n) {
	if (Result r = usable()) return r;
	return inside(p, n) ? success : refuse(invalid_value, "%zu bytes at %s", n, describe((void *)p).c_str());
}

// As on a real GPU, copy is asynchronous only for pinned memory.
Result copy(Stream *s, void *to, const void *from, size_t n, const void *host) {
	Result r = later(s, [=] { memcpy(to, from, n); });
	return r || !host || holds(pinned(), (DevicePointer)host, n) ? r : finish();
}

template <class T> Result fill(Stream *s, DevicePointer p, T value, size_t n) {
	Result r = checked(p, n * sizeof(T));
	return r ? r : later(s, [=] { std::fill_n((T *)p, n, value); });
}

Result waited(Result r) { return r ? r : finish(); }

} // namespace

API Result cuMemcpyHtoDAsync_v2(DevicePointer to, const void *from, size_t n, Stream *s) {
	Locked l(lock);
	Result r = checked(to, n);
	return r ? r : copy(s, (void *)to, from, n, from);
}

API Result cuMemcpyDtoHAsync_v2(void *to, DevicePointer from, size_t n, Stream *s) {
	Locked l(lock);
	Result r = checked(from, n);
	return r ? r : copy(s, to, (void *)from, n, to);
}

API Result cuMemcpyDtoDAsync_v2(DevicePointer to, DevicePointer from, size_t n, Stream *s) {
	Locked l(lock);
	Result r = checked(to, n);
	if (!r) r = checked(from, n);
	return r ? r : copy(s, (void *)to, (void *)from, n, nullptr);
}

API Result cuMemcpyHtoD_v2(DevicePointer to, const void *from, size_t n) {
	Locked l(lock);
	return waited(cuMemcpyHtoDAsync_v2(to, from, n, nullptr));
}

API Result cuMemcpyDtoH_v2(void *to, DevicePointer from, size_t n) {
	Locked l(lock);
	return waited(cuMemcpyDtoHAsync_v2(to, from, n, nullptr));
}

API Result cuMemcpyDtoD_v2(DevicePointer to, DevicePointer from, size_t n) {
	Locked l(lock);
	return waited(cuMemcpyDtoDAsync_v2(to, from, n, nullptr));
}

API Result cuMemsetD8Async(DevicePointer p, uint8_t v, size_t n, Stream *s) {
	Locked l(lock);
	return fill(s, p, v, n);
}

API Result cuMemsetD32Async(DevicePointer p, uint32_t v, size_t n, Stream *s) {
	Locked l(lock);
	return fill(s, p, v, n);
}

API Result cuMemsetD8_v2(DevicePointer p, uint8_t v, size_t n) { return cuMemsetD8Async(p, v, n, nullptr); }
API Result cuMemsetD32_v2(DevicePointer p, uint32_t v, size_t n) { return cuMemsetD32Async(p, v, n, nullptr); }
