package dataset

// Template names a text format of a task. A task config may define its own.
type Template string

const (
	// DPT is the default template. For SuperGLUE it is the format of the DPT reference
	// implementation, with class indices as targets.
	DPT Template = "dpt"
	// T5 is the format of T5's super_glue_*_v102 tasks, with label words as targets.
	T5 Template = "t5"
)
