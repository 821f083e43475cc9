// This file implements device queries and simulated failures. Package emulated lists the settings.
#include "api.h"
#include <cstdarg>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <unistd.h>

using namespace emulated;

namespace emulated {

std::recursive_mutex lock;

long setting(const char *name, long otherwise) {
	char variable[64];
	snprintf(variable, sizeof variable, "DPT_EMULATED_%s", name);
	const char *value = getenv(variable);
	return value && *value ? atol(value) : otherwise;
}

void trace(const char *event) {
	const char *name = getenv("DPT_EMULATED_TRACE");
	if (FILE *file = name ? fopen(name, "a") : nullptr) {
		fprintf(file, "%s\n", event);
		fclose(file);
	}
}

static const std::map<int, const char *> texts{
    {invalid_value, "invalid argument"},
    {out_of_memory, "out of memory"},
    {not_initialized, "initialization error"},
    {device_unavailable, "CUDA-capable device(s) is/are busy or unavailable"},
    {100, "no CUDA-capable device is detected"},
    {invalid_device, "invalid device ordinal"},
    {invalid_image, "device kernel image is invalid"},
    {invalid_context, "invalid device context"},
    {no_binary_for_gpu, "no kernel image is available for execution on the device"},
    {invalid_handle, "invalid resource handle"},
    {not_found, "named symbol not found"},
    {not_ready, "device not ready"},
    {illegal_address, "an illegal memory access was encountered"},
    {context_is_destroyed, "context is destroyed"},
    {misaligned_address, "misaligned address"},
    {launch_failed, "unspecified launch failure"},
    {not_supported, "operation not supported"},
    {802, "system not yet initialized"},
    {803, "system has unsupported display driver / cuda driver combination"},
    {804, "forward compatibility is not supported on this device"},
    {999, "unknown error"},
};

static Result explained;
static char explanation[1000]; // optional message for that result

Result refuse(Result r, const char *format, ...) {
	int n = snprintf(explanation, sizeof explanation, "%s: ", texts.at(r));
	va_list args;
	va_start(args, format);
	vsnprintf(explanation + n, sizeof explanation - n, format, args);
	va_end(args);
	return explained = r;
}

Result usable() {
	explained = success;
	if (!current) return refuse(invalid_context, "this thread has none");
	return current->broken ? refuse(current->broken, "%s", current->failure.c_str()) : success;
}

} // namespace emulated

static bool started;
static int count() { return setting("DEVICES", 1); }

API Result cuInit(unsigned) {
	Locked l(lock);
	while (setting("INIT", 0) < 0) pause();
	if (long r = setting("INIT", count() ? 0 : 100)) return (Result)r;
	started = true;
	return success;
}

API Result cuGetErrorString(int r, const char **text) {
	Locked l(lock);
	auto t = texts.find(r);
	*text = r == explained ? explanation : t == texts.end() ? nullptr : t->second;
	return *text ? success : invalid_value;
}

API Result cuDriverGetVersion(int *v) {
	*v = setting("DRIVER", 13000);
	return success;
}

API Result cuDeviceGetCount(int *n) {
	if (!started) return not_initialized;
	*n = count();
	return success;
}

API Result cuDeviceGet(int *device, int i) {
	if (!started) return not_initialized;
	if (i < 0 || i >= count()) return invalid_device;
	*device = i;
	return success;
}

API Result cuDeviceGetName(char *name, int size, int device) {
	if (device < 0 || device >= count()) return invalid_device;
	snprintf(name, size, "Emulated GPU");
	return success;
}

API Result cuDeviceGetUuid(unsigned char *id, int device) {
	if (device < 0 || device >= count()) return invalid_device;
	memset(id, 0xe0, 16);
	id[15] = device;
	return success;
}

API Result cuDeviceTotalMem_v2(size_t *bytes, int device) {
	if (device < 0 || device >= count()) return invalid_device;
	*bytes = setting("MEMORY", 4l << 30);
	return success;
}

API Result cuDeviceGetAttribute(int *value, int attribute, int device) {
	if (device < 0 || device >= count()) return invalid_device;
	int capability = setting("CAPABILITY", 90);
	// Keys are CUdevice_attribute values.
	const std::map<int, int> values{
	    {1, 1024},                        // threads per block
	    {2, 1024}, {3, 1024}, {4, 64},    // maximum block dimensions
	    {5, 0x7fffffff}, {6, 65535}, {7, 65535}, // maximum grid dimensions
	    {8, 48 << 10}, {97, shared_limit()}, // shared memory per block: default and opt-in
	    {10, 32},                         // warp size
	    {16, (int)setting("MULTIPROCESSORS", 4)},
	    {20, (int)setting("EXCLUSIVE", 0) ? 3 : 0}, // compute mode
	    {33, device + 1}, {34, 0}, {50, 0}, // PCI address
	    {41, 1},                          // unified addresses
	    {75, capability / 10}, {76, capability % 10},
	};
	auto v = values.find(attribute);
	*value = v == values.end() ? 0 : v->second;
	return success;
}
