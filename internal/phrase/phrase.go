// Package phrase has the parts of errors by which the CLI recognizes them, and the parts of alarms
// that identify them in versions before 0.3.0, which have no alarm IDs. Released servers send these
// words and released CLIs look for them, so they must not change.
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
)

// MissingLabels returns the required labels that an error message asks for.
func MissingLabels(message string) []string {
	if _, names, found := strings.Cut(message, LabelsMissing); found {
		return strings.Split(names, ", ")
	}
	return nil
}
