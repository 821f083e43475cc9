//go:build cgo && linux

#include "nvrtc.h"

#include <dlfcn.h>
#include <stdlib.h>

const char *nvrtc_open(nvrtc *n, const char *library) {
	void *handle = dlopen(library, RTLD_NOW | RTLD_LOCAL);
	if (!handle)
		return dlerror();
	const struct {
		const char *name;
		void *slot;
	} functions[] = {
		{"nvrtcCreateProgram", &n->create}, {"nvrtcCompileProgram", &n->compile}, {"nvrtcDestroyProgram", &n->destroy},
		{"nvrtcGetProgramLogSize", &n->log_size}, {"nvrtcGetProgramLog", &n->log},
		{"nvrtcGetPTXSize", &n->ptx_size}, {"nvrtcGetPTX", &n->ptx},
	};
	for (size_t i = 0; i < sizeof functions / sizeof *functions; i++)
		if (!(*(void **)functions[i].slot = dlsym(handle, functions[i].name)))
			return dlerror();
	return NULL;
}

// text fetches a string through NVRTC's size and get functions.
static int text(program p, int (*size)(program, size_t *), int (*get)(program, char *), char **to) {
	size_t n;
	int r = size(p, &n);
	if (r)
		return r;
	*to = malloc(n + 1);
	return get(p, *to);
}

int nvrtc_compile(const nvrtc *n, const char *source, const char *name, int headers, char **texts, char **names,
	int options, char **option, nvrtc_result *result) {
	program p;
	int r = n->create(&p, source, name, headers, (const char **)texts, (const char **)names);
	if (r)
		return r;
	r = n->compile(p, options, (const char **)option);
	text(p, n->log_size, n->log, &result->log);
	if (!r)
		r = text(p, n->ptx_size, n->ptx, &result->ptx);
	n->destroy(&p);
	return r;
}
