// Package job defines training jobs. [Load] validates a user's [Settings] against the model and the
// data and resolves them into a [Job], which provides the [Spec], the batch of every step and the
// initial trainer state.
//
// A Job is passive: the coordinator assigns its batches to workers and commits their results.
// Within one numerics class, jobs with equal specs produce bitwise-identical results.
package job
