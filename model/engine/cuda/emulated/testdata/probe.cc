// This program is a test client of the emulated driver:
//
//	probe LIBCUDA KERNEL BLOCKS THREADS SHARED N
//	probe LIBCUDA SCENARIO
//
// The first form runs a kernel on the floats from standard input and writes N floats. The second
// runs a named sequence of API calls. Errors go to standard error.
#include <cstdint>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <dlfcn.h>
#include <string>
#include <vector>

static void *library;

template <class... A> static void call(const char *name, A... a) {
	int r = ((int (*)(A...))dlsym(library, name))(a...);
	if (!r) return;
	const char *text = "";
	((int (*)(int, const char **))dlsym(library, "cuGetErrorString"))(r, &text);
	fprintf(stderr, "%s: %d: %s\n", name, r, text);
	exit(1);
}

struct ProbeArgs {
	uint64_t y, x;
	int n;
};

static void *context, *module;
static const char ptx[] = ".version 8.8 .target sm_80 .entry neighbors";

static void open() {
	call("cuInit", 0u);
	call("cuDevicePrimaryCtxRetain", &context, 0);
	call("cuCtxSetCurrent", context);
	call("cuModuleLoadData", &module, ptx);
}

static uint64_t allocate(size_t floats) {
	uint64_t p;
	call("cuMemAlloc_v2", &p, floats * 4);
	return p;
}

static void launch(const char *name, unsigned blocks, unsigned threads, unsigned shared, ProbeArgs args,
    size_t size = sizeof(ProbeArgs)) {
	void *function, *extra[] = {(void *)1, &args, (void *)2, &size, nullptr};
	call("cuModuleGetFunction", &function, module, name);
	call("cuLaunchKernel", function, blocks, 1u, 1u, threads, 1u, 1u, shared, (void *)0, (void *)0, extra);
}

static void run(char **v) {
	std::vector<float> y(atoi(v[4])), x;
	for (float f; fread(&f, 4, 1, stdin) == 1;) x.push_back(f);
	open();
	ProbeArgs a{allocate(y.size()), x.empty() ? 0 : allocate(x.size()), (int)y.size()};
	if (a.x) call("cuMemcpyHtoD_v2", a.x, x.data(), x.size() * 4);
	launch(v[0], atoi(v[1]), atoi(v[2]), atoi(v[3]), a);
	call("cuMemcpyDtoH_v2", y.data(), a.y, y.size() * 4);
	fwrite(y.data(), 4, y.size(), stdout);
}

static void act(const std::string &what) {
	uint64_t p;
	if (what == "no context") {
		call("cuInit", 0u);
		call("cuMemAlloc_v2", &p, (size_t)4);
	}
	open();
	if (what == "open") return;
	if (what == "not a module") call("cuModuleLoadData", &module, "\177ELF, but not a cubin: e_machine is wrong");
	p = allocate(64);
	if (what == "wrong size") launch("neighbors", 1, 64, 0, {p, 0, 64}, 8);
	if (what == "too many threads") launch("neighbors", 1, 65, 0, {p, 0, 64});
	if (what == "too much shared memory") launch("neighbors", 1, 64, 49153, {p, 0, 64});
	if (what == "copy beyond the end") call("cuMemsetD8_v2", p, 0, (size_t)257);
	if (what == "freed memory") {
		call("cuMemFree_v2", p);
		launch("neighbors", 1, 64, 0, {p, 0, 64});
		call("cuCtxSynchronize");
	}
	if (what == "wrong context") {
		void *other;
		call("cuCtxCreate_v2", &other, 0u, 0);
		launch("neighbors", 1, 64, 0, {p, 0, 64});
	}
	if (what == "source reused early") {
		float *pinned, copied;
		void *stream;
		call("cuStreamCreate", &stream, 1u);
		call("cuMemHostAlloc", &pinned, (size_t)4, 0u);
		*pinned = 1;
		call("cuMemcpyHtoDAsync_v2", p, pinned, (size_t)4, stream);
		*pinned = 2;
		call("cuMemcpyDtoH_v2", &copied, p, (size_t)4);
		fwrite(&copied, 4, 1, stdout);
	}
}

int main(int, char **v) {
	library = dlopen(v[1], RTLD_NOW);
	if (!library) {
		fprintf(stderr, "%s\n", dlerror());
		return 1;
	}
	if (v[3]) run(v + 2);
	else act(v[2]);
}
