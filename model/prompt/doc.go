// Package prompt implements soft prompt parameterizations. A method defines the trainable tensors
// and how the prompt P (e×c) is computed from them, where e is the embedding size and c the prompt
// length.
//
// Each method builds a gorgonia graph from its tensors to P. The backbone supplies the gradient of
// P, from which gorgonia derives the method's gradient automatically.
//
// The methods are those compared by Xiao et al. (Findings of EMNLP 2023):
//
//	dpt    P = A (e×b) · B (b×c): Decomposed Prompt Tuning, section 3
//	pt     P is trained directly: prompt tuning (Lester et al. 2021)
//	respt  an MLP with a skip connection: residual prompt tuning (Razdaibiedina et al. 2023)
//	svd    P = U·ReLU(Σ)·V with diagonal Σ: the rank probe, section 2
//
// To add a method, define a [Method] in a new file and list it in [Methods]. Commands, sweeps and
// reports discover it through [Methods] and [Lookup]. CONTRIBUTING.md has an example.
//
// Results are bitwise identical on every platform and for any number of threads.
package prompt

// Gorgonia requires an old version of this package that panics on newer Go releases. This import
// pins a version that queries the runtime instead.
import _ "go4.org/unsafe/assume-no-moving-gc"
