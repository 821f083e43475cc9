// This header declares the internals of the emulated driver API.
//
// Work on all streams runs in call order, and only when the host synchronizes. Reusing a source
// buffer too early therefore fails deterministically.
#pragma once
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <mutex>
#include <string>

#define API extern "C" __attribute__((visibility("default")))

enum Result : int {
	success = 0,
	invalid_value = 1,
	out_of_memory = 2,
	not_initialized = 3,
	device_unavailable = 46,
	invalid_device = 101,
	invalid_image = 200,
	invalid_context = 201,
	no_binary_for_gpu = 209,
	invalid_handle = 400,
	not_found = 500,
	not_ready = 600,
	illegal_address = 700,
	launch_out_of_resources = 701,
	context_is_destroyed = 709,
	misaligned_address = 716,
	launch_failed = 719,
	not_supported = 801,
};

typedef uint64_t DevicePointer;

namespace emulated {

// Context is the per-process state of a device, guarded by `lock`.
struct Context {
	int device;
	int users = 0; // reference count of a primary context
	Result broken = success; // sticky kernel error
	std::string failure;     // message for cuGetErrorString
	std::map<DevicePointer, size_t> memory;
	size_t used = 0;
};

struct Stream {
	Context *context;
	unsigned flags;
};

// lock is held during every API call and while queued work runs.
extern std::recursive_mutex lock;
typedef std::lock_guard<std::recursive_mutex> Locked;

// setting returns the value of the environment variable DPT_EMULATED_<name>.
long setting(const char *name, long otherwise);

// trace appends a line to the file that DPT_EMULATED_TRACE names, if any.
void trace(const char *event);

// shared_limit returns the shared memory per block in bytes. From sm_80 on, it is the smallest
// limit of any architecture.
inline int shared_limit() { return (setting("CAPABILITY", 90) < 80 ? 64 : 99) << 10; }

// current is the calling thread's context.
extern thread_local Context *current;

// usable checks that the calling thread has a valid context.
Result usable();

// refuse returns r and sets its cuGetErrorString message until the next call to usable.
Result refuse(Result r, const char *format, ...) __attribute__((format(printf, 2, 3)));

// inside reports whether n bytes at p are allocated in any context.
bool inside(DevicePointer p, size_t n);
// describe identifies the allocation at p for error messages.
std::string describe(const void *p);
void release_memory(Context &c);

// later enqueues work, which may throw a Failure. finish drains the queue and returns the context's
// status.
Result later(Stream *s, std::function<void()> work);
Result finish();

} // namespace emulated
