package dataset

// Template names a text format of a task. A task config may define its own.
type Template string

const (
	// DPT is the default template. For SuperGLUE it follows later commits of the DPT reference
	// implementation, which dropped the task prefixes, except that RTE uses SuperGLUE's field
	// names. The targets are class indices.
	DPT Template = "dpt"
	// Paper is the SuperGLUE format of the DPT reference implementation at publication (commit
	// 7611fc3): DPT with task prefixes, and with GLUE's format for RTE.
	Paper Template = "paper"
	// T5 is the format of T5's super_glue_*_v102 tasks, with label words as targets.
	T5 Template = "t5"
	// Record poses WSC in the format of T5's ReCoRD task. The published checkpoints do not know the
	// prefix of their own WSC task, but they fill in ReCoRD's placeholder without any training.
	Record Template = "record"
)
