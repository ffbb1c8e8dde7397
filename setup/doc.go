// Package setup takes a machine from an installed binary to a node that a team can use.
//
// It composes existing operations. Each step inspects the machine or the cluster first, so
// repeating the command resumes it. See docs/internals/design/cluster.md#guided-setup.
package setup
