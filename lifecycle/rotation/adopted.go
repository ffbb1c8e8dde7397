package rotation

import (
	"cmp"
	"time"

	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
)

// Adopted servers rehearse a rotation before it begins, and check their programs after it. See
// docs/internals/design/adoption.md#observation.

const (
	// rehearsalLimit allows for many servers, which restart one at a time.
	rehearsalLimit = time.Hour
	// checkLimit allows for a slow reload, and its check.
	checkLimit = 10 * time.Minute
	// disturbedPause follows a rotation that has restarted programs in vain.
	disturbedPause = 24 * time.Hour
)

// observesServers is false after a leak, which nothing may delay or undo.
func (t *secretTx) observesServers() bool {
	return !t.r.Compromised && t.isAdopted()
}

// needsRehearsal is false for "conclave adopt rotate", which asks for the rehearsal itself.
func (t *secretTx) needsRehearsal() bool {
	return t.r.Step == stepCreate && t.r.Here == "" && t.observesServers()
}

// awaitRehearsal offers the first step when each server has rehearsed.
func (t *secretTx) awaitRehearsal() error {
	r, err := t.Servers.Rehearsal(t.tx.View, t.now, t.Item, t.r.Id)
	waited := t.now.Sub(time.Unix(t.r.RehearsalBegan, 0))
	switch {
	case err != nil:
		return err
	case r.Failure != "":
		return t.postponeAfterRehearsal(r.Failure)
	case r.Missing == "":
		return t.offerStep()
	case t.r.RehearsalBegan == 0:
		if err := t.values().SetCustom(t.call(), map[string]string{exposure.RehearsalID: t.r.Id}); isRefusal(err) {
			return t.giveUp(onObstacle, postponed+"the servers cannot be asked to rehearse: "+fault.From(err).Msg)
		} else if err != nil {
			return err
		}
		t.r.RehearsalBegan, waited = t.now.Unix(), 0
	case waited > rehearsalLimit:
		return t.postponeAfterRehearsal(r.Missing + " has not rehearsed within " + span.String(rehearsalLimit) + "; run 'conclave adopt status' there")
	}
	return t.lookAgain(waited)
}

func (t *secretTx) lookAgain(waited time.Duration) error {
	return t.plan(t.now.Add(max(2*time.Second, waited/10)))
}

func (t *secretTx) postponeAfterRehearsal(why string) error {
	if err := t.giveUp(onObstacle, postponed+why); err != nil || t.r.Id != "" {
		return err
	}
	t.r.Next = t.now.Add(disturbedPause).Unix()
	return t.keep()
}

// mayRevert reports whether the servers' checks can still undo a rotation in place.
func (t *secretTx) mayRevert() bool {
	isFirstChange := t.settings().GetRotator() == Database && t.r.Reverting == ""
	return isFirstChange && canRevert(t.r, t.traits()) && t.observesServers()
}

// awaitChecks offers the proof, unless the new password has failed and no program works with it.
func (t *secretTx) awaitChecks() error {
	r, err := t.Servers.Checks(t.tx.View, t.now, t.Item)
	if err != nil {
		return err
	}
	// Finishing skips the wait only for the proof. A revert would lock out a server that is still
	// restarting.
	awaitsOthers := r.Missing != "" && (!t.r.Finishing || r.Failure != "")
	if waited := t.now.Sub(t.Made); awaitsOthers && waited < checkLimit {
		return t.lookAgain(waited)
	}
	if r.Failure == "" || t.Version != t.r.Version {
		return t.offerStep()
	}
	status, err := inventory.StatusOf(t.tx, t.now, t.Item, t.r.Former, "")
	if err != nil || status.Leak != inventory.NotLeaked {
		return cmp.Or(err, t.offerStep())
	}
	if err := t.proposeFormer(); isRefusal(err) { // such as a version that was destroyed
		return t.offerStep()
	} else if err != nil {
		return err
	}
	t.r.Reverting = r.Failure
	return t.handle(onFailedCheck)
}

// revert takes the steps again, with the former password as the pending one.
func (t *secretTx) revert(step string) error {
	t.r.Former, t.r.Version, t.r.FormerDead = t.r.Version, 0, false
	return t.enter(step)
}

// endReverted ends a rotation whose former password is current again.
func (t *secretTx) endReverted() error {
	// Otherwise "conclave adopt" would wait for the revocation of a password that is in use.
	if err := t.values().SetCustom(t.call(), map[string]string{exposure.ReplacedVersion: ""}); err != nil {
		return err
	}
	t.r.Former = t.former()
	why := t.r.Reverting + ", so the database has the previous password again; a program probably reads a copy outside the adopted paths"
	t.r.Failure, t.r.Reverting = why, ""
	if err := cmp.Or(t.announceFailure(stepGrace), t.end(why)); err != nil || t.r.Id != "" {
		return err
	}
	t.r.Next = t.now.Add(disturbedPause).Unix()
	return t.keep()
}
