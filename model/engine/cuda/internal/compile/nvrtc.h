// This header wraps the parts of NVRTC that are needed to build images.
#ifndef DPT_NVRTC_H
#define DPT_NVRTC_H

#include <stddef.h>

typedef void *program;

typedef struct {
	int (*create)(program *, const char *source, const char *name, int headers, const char **texts, const char **names);
	int (*compile)(program, int options, const char **option);
	int (*destroy)(program *);
	int (*log_size)(program, size_t *), (*log)(program, char *);
	int (*ptx_size)(program, size_t *), (*ptx)(program, char *);
} nvrtc;

// The caller frees both strings.
typedef struct {
	char *log, *ptx;
} nvrtc_result;

// nvrtc_open returns why the library cannot be used, or NULL.
const char *nvrtc_open(nvrtc *n, const char *library);

// nvrtc_compile returns an nvrtcResult. result.log is set in any case, result.ptx if it is 0.
int nvrtc_compile(const nvrtc *n, const char *source, const char *name, int headers, char **texts, char **names,
	int options, char **option, nvrtc_result *result);

#endif
