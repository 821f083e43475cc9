// This file implements primary contexts and cuCtxCreate.
#include "api.h"
#include <vector>

using namespace emulated;

API Result cuDeviceGetCount(int *n);

namespace emulated {

thread_local Context *current;
static thread_local std::vector<Context *> pushed;
static std::map<int, Context> &primary() {
	static auto *m = new std::map<int, Context>;
	return *m;
}

} // namespace emulated

API Result cuDevicePrimaryCtxRetain(Context **c, int device) {
	Locked l(lock);
	int devices = 0;
	if (setting("EXCLUSIVE", 0)) return device_unavailable;
	if (!setting("MEMORY", 1)) return out_of_memory;
	if (Result r = cuDeviceGetCount(&devices)) return r;
	if (device < 0 || device >= devices) return invalid_device;
	if (Result r = primary()[device].broken) return r; // As cuda.h says, only a new process recovers.
	*c = &primary()[device];
	(*c)->device = device;
	(*c)->users++;
	return success;
}

API Result cuDevicePrimaryCtxReset_v2(int device) {
	Locked l(lock);
	finish();
	release_memory(primary()[device]);
	return success;
}

API Result cuDevicePrimaryCtxRelease_v2(int device) {
	Locked l(lock);
	Context &c = primary()[device];
	if (!c.users) return invalid_context;
	return --c.users ? success : cuDevicePrimaryCtxReset_v2(device);
}

API Result cuDevicePrimaryCtxGetState(int device, unsigned *flags, int *active) {
	Locked l(lock);
	*flags = 0;
	*active = primary()[device].users > 0;
	return success;
}

API Result cuDevicePrimaryCtxSetFlags_v2(int, unsigned) { return success; }

API Result cuCtxCreate_v2(Context **c, unsigned, int device) {
	*c = new Context;
	(*c)->device = device;
	(*c)->users = 1;
	pushed.push_back(current);
	current = *c;
	return success;
}

API Result cuCtxDestroy_v2(Context *c) {
	Locked l(lock);
	finish();
	release_memory(*c);
	if (current == c) current = nullptr;
	delete c;
	return success;
}

API Result cuCtxSetCurrent(Context *c) {
	current = c;
	return c && !c->users ? context_is_destroyed : success;
}

API Result cuCtxGetCurrent(Context **c) {
	*c = current;
	return success;
}

API Result cuCtxPushCurrent_v2(Context *c) {
	pushed.push_back(current);
	return cuCtxSetCurrent(c);
}

API Result cuCtxPopCurrent_v2(Context **c) {
	if (!current) return invalid_context;
	if (c) *c = current;
	current = pushed.empty() ? nullptr : pushed.back();
	if (!pushed.empty()) pushed.pop_back();
	return success;
}

API Result cuCtxGetDevice(int *device) {
	if (!current) return invalid_context;
	*device = current->device;
	return success;
}

API Result cuCtxSynchronize() {
	Locked l(lock);
	if (Result r = usable()) return r;
	trace("synchronize");
	return finish();
}
