// Package phrase has parts of the server's messages. Clients recognize NothingToCancel and
// SealedNamespace by their words, so servers must keep sending them.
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

// SealedNamespace reports whether a sealed error is about a namespace instead of a node.
func SealedNamespace(message string) bool { return strings.Contains(message, "namespace") }
