//go:build gpu && cgo

#include "gpu.h"

#include <cuda.h>
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>

// libcuda.a defines a slot per function and a matching list of NUL-terminated names.
extern void *cuda_slots[];
extern const char cuda_names[];

void *gpu_library(const char *name, char *reason, size_t size) {
	void *library = dlopen(name, RTLD_NOW | RTLD_LOCAL);
	if (!library)
		snprintf(reason, size, "%s", dlerror());
	return library;
}

static int missing(void) { return CUDA_ERROR_NOT_SUPPORTED; }

int gpu_connect(void *library) {
	void **slot = cuda_slots;
	for (const char *name = cuda_names; *name; name += strlen(name) + 1) {
		void *function = dlsym(library, name);
		*slot++ = function ? function : (void *)missing;
	}
	return cuInit(0);
}

const char *gpu_reason(int result) {
	const char *text = NULL;
	return cuGetErrorString(result, &text) == CUDA_SUCCESS ? text : NULL;
}

int gpu_open(gpu *c, void *context, void *stream) {
	c->context = context;
	c->stream = stream;
	for (int i = 0; i < RING_SEGMENTS; i++) {
		CUresult r = cuEventCreate((CUevent *)&c->copied[i], CU_EVENT_DISABLE_TIMING);
		if (r)
			return r;
	}
	return cuMemHostAlloc((void **)&c->ring, (size_t)RING_SEGMENTS * RING_SEGMENT, 0);
}

int gpu_launch(gpu *c, void *function, unsigned x, unsigned y, unsigned z, unsigned threads, unsigned shared,
	const char *args, size_t size) {
	CUresult r = cuCtxSetCurrent(c->context);
	void *extra[] = {
		CU_LAUNCH_PARAM_BUFFER_POINTER, (void *)args, CU_LAUNCH_PARAM_BUFFER_SIZE, &size, CU_LAUNCH_PARAM_END,
	};
	return r ? r : cuLaunchKernel(function, x, y, z, threads, 1, 1, shared, c->stream, NULL, extra);
}

int gpu_share(gpu *c, void *function, int bytes) {
	CUresult r = cuCtxSetCurrent(c->context);
	return r ? r : cuFuncSetAttribute(function, CU_FUNC_ATTRIBUTE_MAX_DYNAMIC_SHARED_SIZE_BYTES, bytes);
}

// advance moves to the next ring segment and waits for its pending copies.
static CUresult advance(gpu *c) {
	CUresult r = cuEventRecord(c->copied[c->segment], c->stream);
	if (r)
		return r;
	c->segment = (c->segment + 1) % RING_SEGMENTS;
	c->used = 0;
	return cuEventSynchronize(c->copied[c->segment]);
}

int gpu_upload(gpu *c, uint64_t to, const char *from, size_t n) {
	CUresult r = cuCtxSetCurrent(c->context);
	while (!r && n > 0) {
		if (c->used == RING_SEGMENT && (r = advance(c)))
			break;
		size_t part = RING_SEGMENT - c->used < n ? RING_SEGMENT - c->used : n;
		char *pinned = c->ring + (size_t)c->segment * RING_SEGMENT + c->used;
		memcpy(pinned, from, part);
		r = cuMemcpyHtoDAsync(to, pinned, part, c->stream);
		to += part;
		from += part;
		n -= part;
		c->used += (part + 255) & ~(size_t)255; // Align copies to 256 bytes.
	}
	return r;
}

int gpu_download(gpu *c, char *to, uint64_t from, size_t n) {
	CUresult r = cuCtxSetCurrent(c->context);
	if (!r)
		r = cuMemcpyDtoHAsync(to, from, n, c->stream);
	CUresult s = cuStreamSynchronize(c->stream); // Always wait, because the caller may reuse `to`.
	return r ? r : s;
}

void gpu_close(gpu *c) {
	if (cuCtxSetCurrent(c->context))
		return;
	cuStreamSynchronize(c->stream);
	for (int i = 0; i < RING_SEGMENTS; i++)
		if (c->copied[i])
			cuEventDestroy(c->copied[i]);
	if (c->ring)
		cuMemFreeHost(c->ring);
	memset(c, 0, sizeof *c);
}
