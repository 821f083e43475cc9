// This thread pool runs kernel blocks and matmul tiles.
#pragma once
#include <cstddef>
#include <functional>

// emulated_parallel calls run(0) to run(n-1), on several threads if it takes long, and throws the first
// Failure. The emulated cublasLt calls it too.
extern "C" __attribute__((visibility("default"))) void emulated_parallel(size_t n, const std::function<void(size_t)> &run);
