// Package stylecheck has only tests. They enforce the rules of CONTRIBUTING.md that no linter
// covers.
package stylecheck
