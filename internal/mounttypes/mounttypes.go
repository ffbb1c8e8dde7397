// Package mounttypes lists the server's secrets engines and auth methods, for the help and
// completion of commands that must not import them.
package mounttypes

// Engine is a type of secrets engine.
type Engine struct {
	Type, Summary string
	// Labeled is set if its credentials have labels of their own, which a mount can require.
	Labeled bool
}
