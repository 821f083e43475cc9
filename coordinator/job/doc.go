// Package job defines training jobs. [Load] validates a user's [Settings] against the model and the
// data and resolves them into a [Job], which provides the [Spec], the batch of every step and the
// initial trainer state.
//
// A Job is passive: the coordinator assigns its batches to workers and commits their results.
// Within one numerics class, jobs with equal specs produce bitwise-identical results.
//
// # Source files
//
//   - What a job is: settings.go, spec.go, job.go and taskconfigs.go. stored.go reads stored
//     settings, and adapter.go, rounding.go and state.go derive properties from them.
//   - Before loading: names.go, inspect.go and columns.go.
//   - Loading: load.go lists the stages. They read the data (data.go, splits.go), check it (tokens.go,
//     notices.go), fit sizes to it (fit_data.go, budget.go, microbatch.go, workload.go) and create the
//     initial state (initial.go).
//   - Batches: plan.go, prefetch.go, and fit.go for the fit of a head.
//   - Evaluation: eval.go, eval_budget.go and score.go.
//   - Results: export.go, modelfiles.go and outputs.go.
package job
