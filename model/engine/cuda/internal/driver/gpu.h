// This header covers the driver API calls that gorgonia.org/cu lacks, with one cgo call per
// operation. An int result is a CUresult. Each call sets the current context, so any thread may
// call. Go memory is passed as char * so that cgo does not scan it for pointers.
#ifndef DPT_GPU_H
#define DPT_GPU_H

#include <stddef.h>
#include <stdint.h>

// Uploads are staged in a ring buffer of pinned memory.
enum { RING_SEGMENTS = 16, RING_SEGMENT = 2 << 20 };

typedef struct {
	void *context; // CUcontext
	void *stream;  // CUstream
	// A ring segment may be reused once the event of its last copy has completed.
	char *ring;
	void *copied[RING_SEGMENTS];
	int segment;
	size_t used; // bytes used in the current segment
} gpu;

// gpu_library loads a shared library. On failure it returns NULL and writes the reason.
void *gpu_library(const char *name, char *reason, size_t size);

// gpu_connect binds the driver API to the library and initializes it.
int gpu_connect(void *library);

// gpu_reason returns the driver's message for a CUresult, or NULL.
const char *gpu_reason(int result);

// gpu_open allocates the ring buffer in the current context.
int gpu_open(gpu *c, void *context, void *stream);

int gpu_launch(gpu *c, void *function, unsigned x, unsigned y, unsigned z, unsigned threads, unsigned shared,
	const char *args, size_t size);

// gpu_share raises a kernel's dynamic shared memory limit above the default of 48 KB.
int gpu_share(gpu *c, void *function, int bytes);

// gpu_upload enqueues a copy of n bytes to the device. `from` may be reused immediately.
int gpu_upload(gpu *c, uint64_t to, const char *from, size_t n);

// gpu_download synchronizes the stream and copies n bytes from the device.
int gpu_download(gpu *c, char *to, uint64_t from, size_t n);

// gpu_close waits for pending uploads and frees the ring buffer.
void gpu_close(gpu *c);

#endif
