// This file implements modules. An image is validated and selects its kernels, which were
// translated from the same PTX when this library was built.
#include "api.h"
#include "kernel.h"
#include <cstdlib>
#include <cstring>
#include <elf.h>
#include <vector>

using namespace emulated;

struct Module {
	Context *context;
	int target; // compute capability of the PTX
	std::map<std::string, struct Function> functions;
	std::map<std::string, unsigned> static_shared; // bytes per kernel
};

struct Function {
	Module *module;
	const Kernel *kernel;
	unsigned max_shared; // dynamic, in bytes
};

constexpr unsigned default_shared = 48 << 10;
constexpr const char *target_directive = ".target sm_";

// read_static_shared reads each kernel's static shared memory size from a cubin's section headers.
static void read_static_shared(Module &m, const char *image) {
	const std::string prefix = ".nv.shared.";
	auto *header = (const Elf64_Ehdr *)image;
	auto *sections = (const Elf64_Shdr *)(image + header->e_shoff);
	for (int i = 0; i < header->e_shnum; i++) {
		std::string name = image + sections[header->e_shstrndx].sh_offset + sections[i].sh_name;
		if (name.rfind(prefix, 0) == 0) m.static_shared[name.substr(prefix.size())] = sections[i].sh_size;
	}
}

// capability_of returns a cubin's compute capability, 0 for PTX, or -1 for an invalid image.
static int capability_of(const char *image) {
	constexpr uint16_t cuda = 190; // EM_CUDA
	if (!memcmp(image, "\177ELF", 4) && *(const uint16_t *)(image + 18) == cuda)
		return (uint8_t)image[image[7] == 0x41 ? 49 : 48]; // The position in e_flags depends on the ABI.
	return strstr(image, ".version") && strstr(image, target_directive) && strstr(image, ".entry") ? 0 : -1;
}

// target_of returns the compute capability of PTX, or of the PTX that a cubin was assembled from.
static int target_of(const char *image) {
	if (int capability = capability_of(image)) return capability < 80 ? 75 : 80;
	return atoi(strstr(image, target_directive) + strlen(target_directive));
}

API Result cuModuleLoadData(Module **m, const char *image) {
	Locked l(lock);
	if (Result r = usable()) return r;
	int has = setting("CAPABILITY", 90), wants = capability_of(image);
	if (wants < 0) return refuse(invalid_image, "found neither a cubin nor PTX");
	if (wants && (wants / 10 != has / 10 || wants > has))
		return refuse(no_binary_for_gpu, "found a cubin for sm_%d, the GPU is sm_%d", wants, has);
	if (target_of(image) > has)
		return refuse(no_binary_for_gpu, "found PTX for sm_%d, the GPU is sm_%d", target_of(image), has);
	*m = new Module{current, target_of(image), {}, {}};
	if (wants) read_static_shared(**m, image);
	return success;
}

API Result cuModuleLoadDataEx(Module **m, const char *image, unsigned, void *, void *) {
	return cuModuleLoadData(m, image);
}

API Result cuModuleLoadFatBinary(Module **m, const char *image) { return cuModuleLoadData(m, image); }

API Result cuModuleUnload(Module *m) {
	Locked l(lock);
	Result r = finish();
	delete m;
	return r;
}

API Result cuModuleGetFunction(Function **f, Module *m, const char *name) {
	Locked l(lock);
	const Kernel *k = Kernel::find(name, m->target);
	if (!k) return refuse(not_found, "there is no kernel %s", name);
	*f = &m->functions.insert({name, {m, k, default_shared - m->static_shared[name]}}).first->second;
	return success;
}

API Result cuFuncGetAttribute(int *value, int attribute, Function *f) {
	Locked l(lock);
	*value = attribute == 0 ? f->kernel->threads : attribute == 4 ? 64 : attribute == 8 ? f->max_shared : 0;
	return success;
}

API Result cuFuncSetAttribute(Function *f, int attribute, int value) {
	Locked l(lock);
	if (attribute != 8) return success; // MAX_DYNAMIC_SHARED_SIZE_BYTES
	unsigned max_shared = shared_limit() - f->module->static_shared[f->kernel->name];
	if (value < 0 || (unsigned)value > max_shared)
		return refuse(invalid_value, "kernel %s asks for %d bytes of shared memory, the GPU has %u",
		    f->kernel->name, value, max_shared);
	f->max_shared = value;
	return success;
}

API Result cuLaunchKernel(Function *f, unsigned gx, unsigned gy, unsigned gz, unsigned bx, unsigned by, unsigned bz,
    unsigned shared, Stream *stream, void **params, void **extra) {
	Locked l(lock);
	if (Result r = usable()) return r;
	const Kernel &k = *f->kernel;
	if (f->module->context != current)
		return refuse(invalid_handle, "kernel %s belongs to another context", k.name);
	size_t threads = (size_t)bx * by * bz;
	if (!gx || !gy || !gz || gx > 0x7fffffff || gy > 65535 || gz > 65535 || !threads)
		return refuse(invalid_value, "kernel %s on a grid of %u×%u×%u blocks of %zu threads", k.name,
		    gx, gy, gz, threads);
	if (by != 1 || bz != 1) return refuse(not_supported, "the emulator runs only one-dimensional blocks");
	if (threads > k.threads)
		return refuse(invalid_value, "kernel %s takes blocks of up to %u threads, got %zu", k.name,
		    k.threads, threads);
	if (shared > f->max_shared)
		return refuse(invalid_value, "kernel %s may have %u bytes of dynamic shared memory, got %u",
		    k.name, f->max_shared, shared);

	const char *args = params ? (const char *)params[0] : nullptr;
	size_t size = k.args;
	for (; extra && *extra; extra += 2) {
		if (*extra == (void *)1) args = (const char *)extra[1]; // CU_LAUNCH_PARAM_BUFFER_POINTER
		if (*extra == (void *)2) size = *(size_t *)extra[1];    // CU_LAUNCH_PARAM_BUFFER_SIZE
	}
	if (!args || size != k.args)
		return refuse(invalid_value, "kernel %s takes a struct of %zu bytes, got %zu", k.name, k.args,
		    args ? size : 0);
	const char *disabled = getenv("DPT_EMULATED_DISABLED_KERNEL");
	if (disabled && !strcmp(disabled, k.name)) return success;

	trace(k.name);
	Launch launch{&k, {gx, gy, gz}, bx, shared, std::vector<char>(args, args + size)};
	launch.seed = setting("SEED", 0);
	launch.check = setting("CHECK", 0);
	launch.coarse = setting("COARSE", 0);
	return later(stream, [launch = std::move(launch)] { run(launch); });
}

API Result cuOccupancyMaxActiveBlocksPerMultiprocessor(int *blocks, Function *, int threads, size_t) {
	*blocks = 2048 / (threads < 32 ? 32 : threads);
	return success;
}
