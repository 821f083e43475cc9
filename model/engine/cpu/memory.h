// This allocator is outside the Go heap, so kernels may retain its pointers.

#ifndef DPT_MEMORY_H
#define DPT_MEMORY_H

#include <stddef.h>

// dpt_alloc returns n bytes aligned to 64, or nullptr. Large blocks use mmap with huge pages, so
// freeing them returns memory to the OS.
void *dpt_alloc(size_t n);
// dpt_free frees the n bytes at p, which may be nullptr.
void dpt_free(void *p, size_t n);

#endif
