// This file emulates the subset of cuBLASLt that is needed to pin an algorithm.
//
// Its three algorithms sum in different orders, and two require 16-byte alignment.
// DPT_EMULATED_UNSTABLE=n makes the order of the first n depend on the column count, as in many
// real algorithms. See Instability in emulated.go.
#include "matmul.h"
#include <cstdlib>
#include <cstring>

#define API extern "C" __attribute__((visibility("default")))
extern "C" int emulated_later(void *stream, void (*run)(void *), void *data);

namespace {

enum Status { success = 0, alloc_failed = 3, invalid_value = 7, execution_failed = 13, not_supported = 15 };
enum Type { float32 = 0, bfloat16 = 14 };
constexpr int compute_32f = 68, algorithms = 3, aligned_algorithms = 2;

struct Desc {
	int transposed[2]; // a, b
	int epilogue;
};

struct Preference {
	uint64_t workspace;
};

struct Layout {
	int type;
	uint64_t rows, cols;
	int64_t ld;
	size_t size() const { return type == bfloat16 ? 2 : 4; }
	bool aligned() const { return ld * size() % 16 == 0; }
};

struct Algorithm {
	uint64_t id; // one-based; 0 is invalid
	uint32_t config[14];
};
static_assert(sizeof(Algorithm) == 64);

struct Heuristic {
	Algorithm algorithm;
	size_t workspace;
	Status state;
	float waves;
	int reserved[4];
};
static_assert(sizeof(Heuristic) == 96);

// Order is an algorithm's split-K factor, which may be larger for the first columns.
struct Order {
	int parts;
	size_t first;
};

struct Work {
	size_t m, n, k;
	Order order;
	float alpha, beta;
	Operand a, b, c;
	void *d;
	int64_t ldd;
	bool bf16;
};

bool fits(const Desc &d, const Layout &a, const Layout &b, const Layout &c, const Layout &o) {
	uint64_t k = d.transposed[0] ? a.rows : a.cols;
	return (d.transposed[0] ? a.cols : a.rows) == o.rows && (d.transposed[1] ? b.rows : b.cols) == o.cols &&
	    (d.transposed[1] ? b.cols : b.rows) == k && c.rows == o.rows && c.cols == o.cols && a.type == b.type;
}

bool takes(uint64_t id, const Layout &a, const Layout &b, const Layout &c, const Layout &o) {
	return id >= 1 && id <= algorithms &&
	    (id > aligned_algorithms || (a.aligned() && b.aligned() && c.aligned() && o.aligned()));
}

bool fault(const char *name) {
	const char *value = getenv("DPT_EMULATED_MATMUL_FAULT");
	return value && !strcmp(value, name);
}

size_t needed_workspace() {
	const char *value = getenv("DPT_EMULATED_WORKSPACE");
	return value ? atoll(value) : 0;
}

Order order_of(uint64_t id, uint64_t columns) {
	const char *unstable = getenv("DPT_EMULATED_UNSTABLE"), *how = getenv("DPT_EMULATED_INSTABILITY");
	if (fault("reorder large") && columns > 1500) return {4, 0};
	if (!unstable || id > (uint64_t)atoi(unstable)) return {(int)id, 0};
	switch (how ? atoi(how) : 0) {
	case 0: return {columns <= 100 ? 4 : 5, 0};
	case 1: return {4 + (int)(columns % 7), 0};
	default: return {4, columns / 2};
	}
}

} // namespace

API Status cublasLtCreate(void **handle) {
	if (fault("no handle")) return alloc_failed;
	*handle = malloc(1);
	return success;
}
API Status cublasLtDestroy(void *handle) {
	free(handle);
	return success;
}
API const char *cublasLtGetStatusString(Status s) { return s == success ? "success" : "emulated cuBLASLt error"; }

API size_t cublasLtGetVersion() {
	const char *value = getenv("DPT_EMULATED_LT_VERSION");
	return value ? atol(value) : 130002;
}
API size_t cublasLtGetCudartVersion() { return 13000; }

API Status cublasLtMatmulDescCreate(Desc **d, int compute, int scale) {
	if (compute != compute_32f || scale != float32) return not_supported;
	*d = new Desc{{0, 0}, 1};
	return success;
}
API Status cublasLtMatmulDescDestroy(Desc *d) {
	delete d;
	return success;
}
API Status cublasLtMatmulDescSetAttribute(Desc *d, int attribute, const void *value, size_t size) {
	if (size != 4) return invalid_value;
	int v;
	memcpy(&v, value, 4);
	switch (attribute) {
	case 3: // TRANSA
	case 4: // TRANSB
		d->transposed[attribute - 3] = v;
		return v == 0 || v == 1 ? success : invalid_value;
	case 7: // EPILOGUE
		return v == 1 ? success : not_supported;
	}
	return not_supported;
}

API Status cublasLtMatrixLayoutCreate(Layout **l, int type, uint64_t rows, uint64_t cols, int64_t ld) {
	if ((type != float32 && type != bfloat16) || ld < (int64_t)rows) return invalid_value;
	*l = new Layout{type, rows, cols, ld};
	return success;
}
API Status cublasLtMatrixLayoutDestroy(Layout *l) {
	delete l;
	return success;
}

API Status cublasLtMatmulPreferenceCreate(Preference **p) {
	*p = new Preference{};
	return success;
}
API Status cublasLtMatmulPreferenceDestroy(Preference *p) {
	delete p;
	return success;
}
API Status cublasLtMatmulPreferenceSetAttribute(Preference *p, int attribute, const void *value, size_t size) {
	if (attribute != 1) return success; // Only MAX_WORKSPACE_BYTES has an effect.
	if (size != sizeof p->workspace) return invalid_value;
	memcpy(&p->workspace, value, size);
	return success;
}

API Status cublasLtMatmulAlgoGetIds(void *, int, int, int, int, int, int, int wanted, int *ids, int *found) {
	for (*found = 0; *found < wanted && *found < algorithms; ++*found) ids[*found] = *found + 1;
	return success;
}

API Status cublasLtMatmulAlgoInit(void *, int, int, int, int, int, int, int id, Algorithm *algorithm) {
	*algorithm = {(uint64_t)id, {}};
	return id >= 1 && id <= algorithms ? success : invalid_value;
}

// Attribute 0 is the algorithm's id, which cannot be set.
API Status cublasLtMatmulAlgoConfigSetAttribute(Algorithm *a, int attribute, const void *value, size_t size) {
	if (attribute < 1 || attribute >= 14 || size > 4) return invalid_value;
	memcpy(&a->config[attribute], value, size);
	return success;
}
API Status cublasLtMatmulAlgoConfigGetAttribute(const Algorithm *a, int attribute, void *value, size_t size,
    size_t *written) {
	if (attribute < 0 || attribute >= 14) return invalid_value;
	size_t has = attribute < 7 ? 4 : 2;
	if (written) *written = has;
	if (size == 0) return success;
	if (size < has) return invalid_value;
	uint32_t id = a->id;
	memcpy(value, attribute ? &a->config[attribute] : &id, has);
	return success;
}

API Status cublasLtMatmulAlgoCheck(void *, const Desc *d, const Layout *a, const Layout *b, const Layout *c,
    const Layout *o, const Algorithm *algorithm, Heuristic *result) {
	if (!fits(*d, *a, *b, *c, *o)) return invalid_value;
	if (!takes(algorithm->id, *a, *b, *c, *o)) return not_supported;
	if (result) *result = {*algorithm, 0, success, 1, {}};
	return success;
}

API Status cublasLtMatmulAlgoGetHeuristic(void *, const Desc *d, const Layout *a, const Layout *b, const Layout *c,
    const Layout *o, const Preference *preference, int wanted, Heuristic *results, int *found) {
	*found = 0;
	if (!fits(*d, *a, *b, *c, *o)) return invalid_value;
	size_t size = needed_workspace();
	if (preference && preference->workspace < size) return not_supported;
	auto add = [&](uint64_t id, uint32_t tile) {
		if (takes(id, *a, *b, *c, *o) && *found < wanted) results[(*found)++] = {{id, {0, tile}}, size, success, 1, {}};
	};
	if (o->cols <= 128) // Small shapes prefer a different order, then the default order with different tiles.
		for (uint64_t id = aligned_algorithms; id > 0; id--) add(id, 1);
	for (uint64_t id = 1; id <= algorithms; id++) add(id, 0);
	return *found ? success : not_supported;
}

API Status cublasLtMatmul(void *, const Desc *desc, const float *alpha, const void *a, const Layout *la, const void *b,
    const Layout *lb, const float *beta, const void *c, const Layout *lc, void *d, const Layout *ld,
    const Algorithm *algorithm, void *workspace, size_t workspace_size, void *stream) {
	if ((uintptr_t)workspace % 256 || (workspace ? workspace_size : 0) < needed_workspace()) return invalid_value;
	if (!fits(*desc, *la, *lb, *lc, *ld)) return invalid_value;
	bool aligned = ((uintptr_t)a | (uintptr_t)b | (uintptr_t)c | (uintptr_t)d) % 16 == 0;
	uint64_t id = algorithm ? algorithm->id : aligned && takes(1, *la, *lb, *lc, *ld) ? 1 : algorithms;
	if (!takes(id, *la, *lb, *lc, *ld) || (id <= aligned_algorithms && !aligned)) return not_supported;

	if (fault("out of memory")) return alloc_failed;
	if (fault("crash")) d = nullptr;
	if (fault("reject large") && ld->cols > 1500) return not_supported;
	auto operand = [](const void *p, const Layout &l, bool transposed) {
		return Operand{p, l.ld, l.type == bfloat16, transposed};
	};
	Work *work = new Work{ld->rows, ld->cols, desc->transposed[0] ? la->rows : la->cols, order_of(id, ld->cols), *alpha,
	    *beta, operand(a, *la, desc->transposed[0]), operand(b, *lb, desc->transposed[1]), operand(c, *lc, false), d,
	    ld->ld, ld->type == bfloat16};
	if ((fault("zero backward") && !desc->transposed[0]) || (fault("zero first") && id == 1)) work->alpha = 0;
	auto run = [](void *data) {
		Work *w = (Work *)data;
		auto from = [&](Operand x, size_t column) {
			x.p = (const char *)x.p + column * (x.transposed ? 1 : x.ld) * (x.bf16 ? 2 : 4);
			return x;
		};
		auto columns = [&](size_t begin, size_t end, int parts) {
			matmul(w->m, end - begin, w->k, parts, w->alpha, w->a, from(w->b, begin), w->beta, from(w->c, begin),
			    (char *)w->d + begin * w->ldd * (w->bf16 ? 2 : 4), w->ldd, w->bf16);
		};
		if (w->order.first) columns(0, w->order.first, w->order.parts + 1);
		columns(w->order.first, w->n, w->order.parts);
		delete w;
	};
	return emulated_later(stream, run, work) ? execution_failed : success;
}
