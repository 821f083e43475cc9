// Cross-entropy and argmax over large vocabularies. Each block handles 4,096 columns of a row,
// which keeps occupancy high for small batches. The split depends only on the column count.
#include "rank.cuh"

#define PART_COLS 4096
#define LOWEST -3.402823466e38f // This is finite because ∞ − ∞ is NaN.

struct SumExp {
	float top, sum; // Σ exp(x − top)
};

struct SumExpParts {
	Matrix logits;
	SumExp *parts; // [rows, parts]
};

KERNEL(sum_exp_parts, SumExpParts, 256) {
	int from = blockIdx.y * PART_COLS;
	float x[HELD][8], top = LOWEST, sum = 0;
	EACH(i, HELD) {
		int col = from + held_col(i);
		load8(x[i], a.logits, blockIdx.x, col);
		EACH(j, 8)
			if (col + j < a.logits.cols) top = fmaxf(top, x[i][j]);
	}
	top = block_max(top);
	EACH(i, HELD)
		EACH(j, 8)
			if (from + held_col(i) + j < a.logits.cols) sum += exp32(x[i][j] - top);
	sum = block_sum(sum);
	if (threadIdx.x == 0) a.parts[(size_t)blockIdx.x * gridDim.y + blockIdx.y] = {top, sum};
}

struct CrossEntropy {
	Matrix loss, lse, logits;
	const SumExp *parts;
	const int *targets;
	int count; // partial sums per row
};

// cross_entropy computes lse [n,1] = log Σ exp(logits) and loss [n,1] = lse − logits[target], with
// one warp per row.
KERNEL(cross_entropy, CrossEntropy, 128) {
	int row = blockIdx.x * (blockDim.x / 32) + threadIdx.x / 32, lane = threadIdx.x % 32;
	if (row >= a.logits.rows) return;
	const SumExp *parts = a.parts + (size_t)row * a.count;
	float top = LOWEST, sum = 0;
	for (int i = lane; i < a.count; i += 32) top = fmaxf(top, parts[i].top);
	top = warp_max(top);
	for (int i = lane; i < a.count; i += 32) sum += parts[i].sum * exp32(parts[i].top - top);
	sum = log32(warp_sum(sum));
	if (lane) return;
	store(a.lse, row, 0, top + sum);
	// Subtracting nearby values is exact, which keeps small losses accurate.
	store(a.loss, row, 0, top - load(a.logits, row, a.targets[row]) + sum);
}

struct CrossEntropyBackward {
	Matrix dlogits, logits, lse;
	const int *targets;
};

// cross_entropy_backward computes dlogits [n,m] = exp(logits − lse) − onehot(target).
KERNEL(cross_entropy_backward, CrossEntropyBackward, 256) {
	Chunk c = chunk_of(a.logits.rows, a.logits.cols);
	if (!c.exists) return;
	float x[8], lse = load(a.lse, c.row, 0);
	int target = a.targets[c.row] - c.col;
	load8(x, a.logits, c.row, c.col);
	EACH(j, 8) x[j] = exp32(x[j] - lse) - (j == target);
	store8(a.dlogits, c.row, c.col, x);
}

struct Argmax {
	Matrix logits;
	uint64_t *best; // [rows, parts]
};

KERNEL(argmax, Argmax, 256) {
	int from = blockIdx.y * PART_COLS;
	uint64_t best = 0;
	EACH(i, HELD) {
		int col = from + held_col(i);
		float x[8];
		load8(x, a.logits, blockIdx.x, col);
		EACH(j, 8)
			if (col + j < a.logits.cols) best = max(best, rank_of(x[j], col + j));
	}
	best = block_best(best);
	if (threadIdx.x == 0) a.best[(size_t)blockIdx.x * gridDim.y + blockIdx.y] = best;
}
