// Package phrase has the messages that clients recognize by their words. Servers must keep sending
// them.
package phrase

import "strings"

// NothingToCancel is the warning for canceling a ceremony that is not in progress.
const NothingToCancel = "there was nothing to cancel"

// SealedNamespace reports whether a sealed error is about a namespace instead of a node.
func SealedNamespace(message string) bool { return strings.Contains(message, "namespace") }
