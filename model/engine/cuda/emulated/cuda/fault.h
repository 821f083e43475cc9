// This header handles device faults.
#pragma once
#include "api.h"

namespace emulated {

// Failure is thrown by device code and invalidates the context.
struct Failure {
	Result result;
	std::string text;
};

// catch_fault calls run and converts a segmentation fault to a Failure.
void catch_fault(const std::function<void()> &run);

} // namespace emulated
