// Package driver wraps the CUDA driver API: device memory, a single stream and deferred errors. It
// requires the gpu build tag.
//
// It builds on gorgonia.org/cu. gpu.c adds single-call launches, pinned memory and function
// attributes.
//
// Programs link against a stub libcuda.a (see ../toolkit) and Open loads the real driver at run
// time, so they also start on machines without one. Tests select an emulated driver with
// DPT_LIBCUDA.
package driver
