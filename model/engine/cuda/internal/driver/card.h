// This header covers the driver API calls that gorgonia.org/cu lacks, with one cgo call per
// operation. An int result is a CUresult. Each call sets the current context, so any thread may
// call. Go memory is passed as char * so that cgo does not scan it for pointers.
#ifndef DPT_CARD_H
#define DPT_CARD_H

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
} card;

// card_library loads a shared library. On failure it returns NULL and writes the reason.
void *card_library(const char *name, char *reason, size_t size);

// card_connect binds the driver API to the library and initializes it.
int card_connect(void *library);

// card_reason returns the driver's message for a CUresult, or NULL.
const char *card_reason(int result);

// card_open allocates the ring buffer in the current context.
int card_open(card *c, void *context, void *stream);

int card_launch(card *c, void *function, unsigned x, unsigned y, unsigned z, unsigned threads, unsigned shared,
	const char *args, size_t size);

// card_share raises a kernel's dynamic shared memory limit above the default of 48 KB.
int card_share(card *c, void *function, int bytes);

// card_upload enqueues a copy of n bytes to the device. `from` may be reused immediately.
int card_upload(card *c, uint64_t to, const char *from, size_t n);

// card_download synchronizes the stream and copies n bytes from the device.
int card_download(card *c, char *to, uint64_t from, size_t n);

// card_close waits for pending uploads and frees the ring buffer.
void card_close(card *c);

#endif
