// These kernels copy and sum rows. Each thread processes 8 consecutive columns.
#include "chunk.cuh"

struct Copy {
	Matrix dst, src;
};

// copy sets dst [n,m] to src, converting the dtype.
KERNEL(copy, Copy, 256) {
	Chunk c = chunk_of(a.dst.rows, a.dst.cols);
	if (!c.exists) return;
	float x[8];
	load8(x, a.src, c.row, c.col);
	store8(a.dst, c.row, c.col, x);
}

struct Zero {
	Matrix y;
};

KERNEL(zero, Zero, 256) {
	Chunk c = chunk_of(a.y.rows, a.y.cols);
	if (!c.exists) return;
	float x[8] = {0, 0, 0, 0, 0, 0, 0, 0};
	store8(a.y, c.row, c.col, x);
}

struct Scale {
	Matrix y;
	float by;
};

KERNEL(scale, Scale, 256) {
	Chunk c = chunk_of(a.y.rows, a.y.cols);
	if (!c.exists) return;
	float x[8];
	load8(x, a.y, c.row, c.col);
	EACH(j, 8) x[j] *= a.by;
	store8(a.y, c.row, c.col, x);
}

struct Gather {
	Matrix dst, src, prompt;
	const int *rows;
};

// gather sets row i of dst [n,m] to row rows[i] of src or, if rows[i] < 0, to row ~rows[i] of
// prompt.
KERNEL(gather, Gather, 256) {
	Chunk c = chunk_of(a.dst.rows, a.dst.cols);
	if (!c.exists) return;
	int from = a.rows[c.row];
	float x[8];
	if (from >= 0) load8(x, a.src, from, c.col);
	else load8(x, a.prompt, ~from, c.col);
	store8(a.dst, c.row, c.col, x);
}

struct Scatter {
	Matrix dst, src;
	const int *rows;
};

// scatter copies row i of src [n,m] to row rows[i] of dst.
KERNEL(scatter, Scatter, 256) {
	Chunk c = chunk_of(a.src.rows, a.src.cols);
	if (!c.exists) return;
	float x[8];
	load8(x, a.src, c.row, c.col);
	store8(a.dst, a.rows[c.row], c.col, x);
}

// Group specifies that rows order[from] to order[end-1] are added to row `to`.
struct Group {
	int to, from, end;
};

struct SumGroups {
	Matrix sum, x;
	const Group *groups;
	const int *order;
	int count;
};

template <Layout X> static __device__ inline void sum_groups(const SumGroups &a) {
	Chunk c = chunk_of(a.count, a.sum.cols);
	if (!c.exists) return;
	Group g = a.groups[c.row];
	float sum[8];
	load8(sum, a.sum, g.to, c.col);
#pragma unroll 8
	for (int i = g.from; i < g.end; i++) {
		float x[8];
		load8<X>(x, a.x, a.order[i], c.col);
		EACH(j, 8) sum[j] += x[j];
	}
	store8(a.sum, g.to, c.col, sum);
}

// sum_groups is a deterministic scatter-add of the rows of x into sum. Each thread reduces 8
// columns of one group, in order.
KERNEL(sum_groups, SumGroups, 128) {
	switch (layout(a.x)) {
	case FLOATS: sum_groups<FLOATS>(a); break;
	case HALVES: sum_groups<HALVES>(a); break;
	default: sum_groups<ANY>(a);
	}
}

struct Means {
	Matrix x;
	double *means;
	const Segment *spans;
};

// means averages the query rows of segment blockIdx.x in float64, with one thread per column.
KERNEL(means, Means, 128) {
	Segment s = a.spans[blockIdx.x];
	int col = blockIdx.y * blockDim.x + threadIdx.x;
	if (col >= a.x.cols) return;
	double sum = 0;
#pragma unroll 8
	for (int i = 0; i < s.nq; i++) sum += load(a.x, s.q + i, col);
	a.means[(size_t)blockIdx.x * a.x.cols + col] = sum / s.nq;
}
