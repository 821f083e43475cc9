// Package pipeline runs inference with a frozen model and a trained adapter: text in, prediction
// out. The eval, predict and serve commands are built on it.
//
// [Open] loads a model from a directory or the Hugging Face Hub. [Pipeline.Predict] accepts two
// kinds of input:
//
//   - [Pipeline.Text] passes text to the model unchanged. The prediction is generated text.
//   - [Pipeline.Row] formats named fields with the template that the adapter was trained with. If
//     the task has labels, the prediction is the most probable label. A label's probability is the
//     likelihood of its whole target text, normalized over all labels.
//
// [Pipeline.Evaluate] computes a task's metrics on a dataset split. See
// [github.com/dptune/dpt/worker/train] for an introduction to the Go API.
package pipeline
