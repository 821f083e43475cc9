//go:build gpu && cgo

#include "lt.h"

#include <cuda.h>
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>

struct lt {
	void *handle;
	void *plain, *transposed; // matmul descriptors for each orientation of w
	uint64_t workspace, workspace_size;
#define FIELD(result, name, parameters) result(*name) parameters;
	LT_FUNCTIONS(FIELD)
};

static const char *start(lt *l, void *library, int *status) {
#define FIND(result, name, parameters) \
	if (!(*(void **)&l->name = dlsym(library, "cublasLt" #name))) \
		return dlerror();
	LT_FUNCTIONS(FIND)
	int t = LT_OP_T;
	*status = l->Create(&l->handle);
	if (!*status)
		*status = l->MatmulDescCreate(&l->plain, LT_COMPUTE_32F, LT_R_32F);
	if (!*status)
		*status = l->MatmulDescCreate(&l->transposed, LT_COMPUTE_32F, LT_R_32F);
	if (!*status)
		*status = l->MatmulDescSetAttribute(l->transposed, LT_DESC_TRANSA, &t, sizeof t);
	return *status ? l->GetStatusString(*status) : NULL;
}

lt *lt_open(gpu *c, void *library, int *status, char *reason, size_t size) {
	lt *l = calloc(1, sizeof *l);
	const char *failure = !l ? "no memory" : cuCtxSetCurrent(c->context) ? "no context" : start(l, library, status);
	if (!failure)
		return l;
	snprintf(reason, size, "%s", failure);
	if (l)
		lt_close(c, l);
	return NULL;
}

void lt_set_workspace(lt *l, uint64_t workspace, uint64_t size) {
	l->workspace = workspace;
	l->workspace_size = size;
}

void lt_close(gpu *c, lt *l) {
	cuCtxSetCurrent(c->context);
	if (l->transposed)
		l->MatmulDescDestroy(l->transposed);
	if (l->plain)
		l->MatmulDescDestroy(l->plain);
	if (l->handle)
		l->Destroy(l->handle);
	free(l);
}

size_t lt_version(void *library) {
	size_t (*version)(void) = dlsym(library, "cublasLtGetVersion");
	return version ? version() : 0;
}

const char *lt_reason(lt *l, int status) { return l->GetStatusString(status); }

// cuBLASLt is column-major, so row-major y = x·w is computed as yᵀ = wᵀ·xᵀ.
typedef struct {
	void *desc, *w, *x, *y;
} layouts;

static int describe(lt *l, const lt_matmul *p, layouts *o) {
	int type = p->bf16 ? LT_R_16BF : LT_R_32F;
	*o = (layouts){.desc = p->transposed ? l->transposed : l->plain};
	int status = l->MatrixLayoutCreate(&o->w, type, p->transposed ? p->depth : p->cols,
		p->transposed ? p->cols : p->depth, p->w_ld);
	if (!status)
		status = l->MatrixLayoutCreate(&o->x, type, p->depth, p->rows, p->x_ld);
	if (!status)
		status = l->MatrixLayoutCreate(&o->y, p->y_bf16 ? LT_R_16BF : LT_R_32F, p->cols, p->rows, p->y_ld);
	return status;
}

static void forget(lt *l, layouts *o) {
	if (o->w)
		l->MatrixLayoutDestroy(o->w);
	if (o->x)
		l->MatrixLayoutDestroy(o->x);
	if (o->y)
		l->MatrixLayoutDestroy(o->y);
}

static int prefer(lt *l, void **preference) {
	uint64_t workspace = l->workspace_size;
	uint32_t reduction = LT_REDUCTION_NONE, alignment = 16;
	int status = l->MatmulPreferenceCreate(preference);
	if (!status)
		status = l->MatmulPreferenceSetAttribute(*preference, LT_PREF_WORKSPACE, &workspace, sizeof workspace);
	if (!status)
		status = l->MatmulPreferenceSetAttribute(*preference, LT_PREF_REDUCTION, &reduction, sizeof reduction);
	for (int i = LT_PREF_ALIGNMENT_A; i <= LT_PREF_ALIGNMENT_D && !status; i++)
		status = l->MatmulPreferenceSetAttribute(*preference, i, &alignment, sizeof alignment);
	return status;
}

int lt_algorithms(gpu *c, lt *l, const lt_matmul *p, lt_algorithm *found, int limit, int *count) {
	layouts o;
	void *preference = NULL;
	lt_result results[LT_LIMIT] = {0}; // Algorithms are compared bytewise.
	int n = 0;
	*count = 0;
	cuCtxSetCurrent(c->context);
	int status = describe(l, p, &o);
	if (!status)
		status = prefer(l, &preference);
	if (!status)
		status = l->MatmulAlgoGetHeuristic(l->handle, o.desc, o.w, o.x, o.y, o.y, preference,
			limit < LT_LIMIT ? limit : LT_LIMIT, results, &n);
	for (int i = 0; i < n && !status; i++)
		if (results[i].status == LT_SUCCESS && results[i].workspace <= l->workspace_size)
			found[(*count)++] = results[i].algorithm;
	if (preference)
		l->MatmulPreferenceDestroy(preference);
	forget(l, &o);
	return status;
}

int lt_multiply(gpu *c, lt *l, const lt_matmul *p, const lt_algorithm *algorithm, uint64_t y, uint64_t x,
	uint64_t w) {
	layouts o;
	float one = 1, beta = p->accumulate;
	cuCtxSetCurrent(c->context);
	int status = describe(l, p, &o);
	if (!status)
		status = l->Matmul(l->handle, o.desc, &one, (void *)w, o.w, (void *)x, o.x, &beta, (void *)y, o.y,
			(void *)y, o.y, algorithm, (void *)l->workspace, l->workspace_size, c->stream);
	forget(l, &o);
	return status;
}
