// This thread pool runs kernel blocks and matmul tiles.
#pragma once
#include <cstddef>
#include <functional>

// emulated_parallel calls run(0) to run(n-1), in parallel for long jobs, and rethrows the first
// Failure. It is exported for the emulated cuBLASLt.
extern "C" __attribute__((visibility("default"))) void emulated_parallel(size_t n,
    const std::function<void(size_t)> &run);
