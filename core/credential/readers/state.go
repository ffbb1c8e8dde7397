package readers

import (
	"slices"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// State says whether a reader is a program that is alive. Nothing else decides that. See
// docs/secrets/readers.md#states.
type State uint8

// The states, from the least to the most alive.
const (
	// Stopped programs were replaced, or have signed off.
	Stopped State = iota
	// Unconfirmed readers have neither an instance nor a confirmation.
	Unconfirmed
	// CutOff programs have lost their token, so they can neither get a change nor sign off.
	CutOff
	// Silent programs have missed their daily confirmation, or are no longer tracked.
	Silent
	// Restarting programs have confirmed a version, and signed off within RestartTime. An agent
	// that is stopped cannot tell whether its program stops too.
	Restarting
	Running
)

const (
	// RestartTime exceeds the kubelet's longest pause before it restarts a container.
	RestartTime = 6 * time.Minute
	// silentAfter allows for one late confirmation. Each program confirms at least daily.
	silentAfter = 36 * time.Hour
)

// StateOf returns the state of a reader that has no successor; see replacedAmong.
func StateOf(v *state.View, x *peerv1.Reader, now time.Time) State {
	switch {
	case isRestarting(x, now):
		return Restarting
	case x.SignedOff != 0 && x.Untracked:
		return Silent
	case x.SignedOff != 0:
		return Stopped
	case x.Instance == "" && !x.Confirms:
		return Unconfirmed
	case !logsInAgain(x) && hasEnded(v, x, now):
		return CutOff
	case isSilent(v, x, now) && !inject.Off("silent-programs"):
		return Silent
	}
	return Running
}

func isRestarting(x *peerv1.Reader, now time.Time) bool {
	return x.Confirms && x.Kind != Person && x.SignedOff > now.Add(-RestartTime).Unix()
}

// logsInAgain reports whether a program outlasts its token. A machine with an entity logs in again
// automatically, but a person's program does not.
func logsInAgain(x *peerv1.Reader) bool {
	switch {
	case x.Who == nil:
		return true
	case x.Kind == Person:
		return x.Who.Serial != ""
	}
	return x.Kind != Token || x.Who.EntityId != ""
}

// isSilent counts from the last restore or failover, which can have lost confirmations.
func isSilent(v *state.View, x *peerv1.Reader, now time.Time) bool {
	if now.Unix()-x.Last <= seconds(silentAfter) {
		return false
	}
	root, _ := v.In("")
	lost, err := LastLoss(root, now)
	return err == nil && now.Unix()-lost > seconds(silentAfter)
}

// replacedAmong returns the readers of a secret whose program continues with another token.
func replacedAmong(v *state.View, all []*peerv1.Reader, now time.Time) map[*peerv1.Reader]bool {
	all = slices.SortedStableFunc(slices.Values(all), lastFirst)
	replaced, newer := map[*peerv1.Reader]bool{}, successorsAmong(all)
	for _, x := range all {
		replaced[x] = x.SignedOff == 0
	}
	for _, x := range current(v, all, now) {
		replaced[x] = newer.replace(v, x, now)
	}
	return replaced
}
