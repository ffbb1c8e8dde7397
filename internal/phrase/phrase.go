// Package phrase has the parts of alarms and errors by which the CLI recognizes them. Released
// servers send these words and released CLIs look for them, so they must not change.
package phrase

const (
	// PairedFollower is in the alarm that reports a recent pairing.
	PairedFollower = " was paired as a follower "
	// LeasesEnding follows the number that starts the error of an unfinished bulk revocation.
	LeasesEnding = " leases are still ending"
	// UnconfirmedShares is in the alarm of a rekey whose new shares are not verified.
	UnconfirmedShares = "the key shares of generation "
)
