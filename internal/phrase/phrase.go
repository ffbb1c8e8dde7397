// Package phrase has the words by which clients recognize a warning or an error without a code.
// Clients of 0.7.0 look for the same words, so servers must keep sending them.
package phrase

import "strings"

const (
	// LabelsMissing precedes the names of the required labels, which end the error.
	LabelsMissing = "requires metadata that is missing: "
	// PairedFollower is in the alarm that reports a recent pairing.
	PairedFollower = " was paired as a follower "
	// LeasesEnding follows the number that starts the error of an unfinished bulk revocation.
	LeasesEnding = " leases are still ending"
	// UnconfirmedShares is in the alarm of a rekey whose new shares are not verified.
	UnconfirmedShares = "the key shares of generation "
	// NothingToCancel is the warning for canceling a ceremony that is not in progress.
	NothingToCancel = "there was nothing to cancel"
)

// LacksClass reports whether an error lists the server's classes, and the given one is not among
// them.
func LacksClass(message, class string) bool {
	_, valid, found := strings.Cut(message, "unknown class; valid classes: ")
	return found && !strings.Contains(valid, class)
}

// NoLeaderWithoutAdvice reports whether an unavailable error is that of a server before 0.3.0
// without a leader, which does not name the next step.
func NoLeaderWithoutAdvice(message string) bool {
	return strings.Contains(message, "leader") && !strings.Contains(message, "operator recover")
}

// SealedNamespace reports whether a sealed error is about a namespace instead of a node.
func SealedNamespace(message string) bool { return strings.Contains(message, "namespace") }

// UnknownField reports whether an invalid error can mean that the server lacks a field. For a field
// of a list's item, the server names only the list.
func UnknownField(message string) bool {
	return strings.Contains(message, "unknown field") || strings.Contains(message, "must be a list, each item a JSON object")
}
