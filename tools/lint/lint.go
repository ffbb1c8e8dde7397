// Package lint holds rules of this repository that no ordinary tool knows, as tests.
package lint
