// This file implements streams and events on a single queue.
#include "api.h"
#include "fault.h"
#include <cstdlib>
#include <ctime>
#include <cstdlib>
#include <deque>
#include <unistd.h>

using namespace emulated;

namespace emulated {

namespace {

struct Work {
	Context *context;
	std::function<void()> run;
};

std::deque<Work> &queue() {
	static auto *q = new std::deque<Work>;
	return *q;
}

constexpr size_t longest = 1024; // A full queue blocks the caller, as on a real GPU.

void run_all() {
	while (!queue().empty()) {
		Work w = std::move(queue().front());
		queue().pop_front();
		if (w.context->broken) continue;
		try {
			catch_fault(w.run);
		} catch (const Failure &f) {
			w.context->broken = f.result;
			w.context->failure = f.text;
		}
	}
}

} // namespace

Result later(Stream *s, std::function<void()> work) {
	if (s && s->context != current)
		return refuse(invalid_handle, "the stream belongs to another context");
	queue().push_back({current, std::move(work)});
	static const bool blocking = getenv("CUDA_LAUNCH_BLOCKING") && atoi(getenv("CUDA_LAUNCH_BLOCKING"));
	if (blocking || queue().size() >= longest) run_all();
	return success;
}

Result finish() {
	run_all();
	return current ? usable() : success;
}

} // namespace emulated

API Result cuStreamCreate(Stream **s, unsigned flags) {
	Locked l(lock);
	if (Result r = usable()) return r;
	*s = new Stream{current, flags};
	return success;
}

API Result cuStreamCreateWithPriority(Stream **s, unsigned flags, int) { return cuStreamCreate(s, flags); }

API Result cuStreamSynchronize(Stream *s) {
	Locked l(lock);
	if (Result r = usable()) return r;
	if (s && s->context != current) return invalid_handle;
	const char *trigger = getenv("DPT_EMULATED_LOST");
	if (trigger && !access(trigger, F_OK)) current->broken = launch_failed;
	trace("synchronize");
	return finish();
}

API Result cuStreamQuery(Stream *s) { return cuStreamSynchronize(s); }

API Result cuStreamDestroy_v2(Stream *s) {
	Locked l(lock);
	if (!s) return invalid_handle;
	finish();
	delete s;
	return success;
}

struct Event {
	bool recorded = false, happened = true;
	timespec time{};
};

API Result cuEventCreate(Event **e, unsigned) {
	Locked l(lock);
	if (Result r = usable()) return r;
	*e = new Event;
	return success;
}

API Result cuEventRecord(Event *e, Stream *s) {
	Locked l(lock);
	if (Result r = usable()) return r;
	e->recorded = true;
	e->happened = false;
	return later(s, [e] {
		clock_gettime(CLOCK_MONOTONIC, &e->time);
		e->happened = true;
	});
}

API Result cuEventSynchronize(Event *e) {
	Locked l(lock);
	if (e->happened) return success;
	trace("synchronize");
	return finish();
}

API Result cuEventQuery(Event *e) { return cuEventSynchronize(e); }

API Result cuStreamWaitEvent(Stream *, Event *, unsigned) { return success; } // All streams share one queue.

API Result cuEventElapsedTime(float *ms, Event *from, Event *to) {
	Locked l(lock);
	if (!from->recorded || !to->recorded) return invalid_handle;
	if (!from->happened || !to->happened) return not_ready;
	*ms = (to->time.tv_sec - from->time.tv_sec) * 1e3f + (to->time.tv_nsec - from->time.tv_nsec) * 1e-6f;
	return success;
}

API Result cuEventDestroy_v2(Event *e) {
	Locked l(lock);
	if (!e->happened) finish();
	delete e;
	return success;
}

// emulated_later lets the emulated cuBLASLt enqueue work on a stream.
API int emulated_later(void *stream, void (*run)(void *), void *data) {
	Locked l(lock);
	if (Result r = usable()) return r;
	return later((Stream *)stream, [=] { run(data); });
}
