package rotation

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/enrolltoken"
	"github.com/conclave-secrets/conclave/internal/redact"
	"github.com/conclave-secrets/conclave/internal/span"
)

type preview []string

func (p *preview) say(applies bool, format string, args ...any) {
	if applies {
		*p = append(*p, fmt.Sprintf(format, args...))
	}
}

// previewSchedule names every setting that decides where a value goes, because its text is the
// basis that the caller confirms. Before are the settings that are replaced.
func (t *secretTx) previewSchedule(how Start, before *conclavev1.RotationSchedule) ([]string, error) {
	var p preview
	s, a := t.schedule.Settings, t.schedule.Settings.Arguments
	var arguments string
	for _, name := range slices.Sorted(maps.Keys(a)) {
		arguments += fmt.Sprintf(" %s=%q", name, a[name])
	}
	random := s.Rotator == Random
	if IsDatabase(s.Rotator) {
		if err := t.previewDatabase(&p, before); err != nil {
			return nil, err
		}
	}
	p.say(random, "%s gets a random value of the same length and encoding. No issuer is told, and data that the old value has encrypted becomes unreadable.", s.Name)
	p.say(!IsDatabase(s.Rotator) && !random, "The script %s issues a new value, and revokes the old one.", s.Rotator)
	isInUsualPlace := strings.HasSuffix(t.Path, "/"+s.App+"/"+s.Name) && s.Field == "value"
	p.say(!isInUsualPlace, "The value is stored in %s#%s.", t.Path, s.Field)
	p.say(arguments != "", "Arguments:%s", arguments)
	p.say(how.Here, "Your command takes the steps of this rotation.")
	usesTokens := s.Identity == enrolltoken.TokenIdentity
	p.say(s.Worker != "" && usesTokens, "The programs that have a service token of %s (%s) take the steps.", path.Dir(s.Worker), path.Base(s.Worker))
	p.say(s.Worker != "" && !usesTokens, "The workers are the programs of %s with the identity %s.", s.Worker, cmp.Or(s.Identity, "default"))
	p.say(t.r.Compromised, "The value has leaked, so it gets no grace period: all programs restart at once, and their logins fail until then.")
	p.say(how.OnlySave && t.Compromised != nil && t.r.Id == "", "The value has leaked, and saving does not replace it; run '%s' next.", Command(s))
	p.say(how.OnlySave && t.r.Id == "" && t.r.Next != 0, "The value is already due, so the first rotation begins in %s.", span.String(firstRotationDelay))
	p.say(t.rule.MaxAgeSeconds < s.EverySeconds, "An operator's policy shortens the period to %s.", span.String(seconds(t.rule.MaxAgeSeconds)))
	blocker, _ := t.programBlocker() // a damaged record must not prevent a requested rotation
	p.say(blocker != "", "Something may keep the old value, which postpones scheduled rotations: %s.", blocker)
	p.say(s.EverySeconds > 0 && t.needsOverlapForPods(), "Scheduled rotations need another worker: %s.", t.overlapAdvice())
	p.say(t.isPaused(), "Later rotations are paused.")
	p.say(!random && !t.intents.CanBackUp(t.tx), "No snapshots are scheduled, so a restore can bring back a value that no longer works.")
	return p, nil
}

func (t *secretTx) previewDatabase(p *preview, before *conclavev1.RotationSchedule) error {
	s := t.schedule.Settings
	covered, err := t.coverage()
	if err != nil {
		return err
	}
	var places []string
	var isMainUnused bool
	for _, a := range append(permitted(s)[:1], covered.addresses...) {
		var names []string
		for _, u := range covered.uses {
			if u.address != nil && isSameAddress(a, u.address) {
				names = append(names, u.name(s))
			}
		}
		isMainUnused = isMainUnused || len(places) == 0 && len(names) == 0 && len(covered.addresses) > 0
		list, _ := redact.Truncate(strings.Join(names, ", "), 200)
		places = append(places, strings.TrimSuffix(describeAddress(a)+" ("+list+")", " ()"))
	}
	at, user := strings.Join(places, " and "), s.Arguments["user"]
	switch {
	case Alternates(s):
		p.say(true, "%s and %s take turns at %s.", user, s.Arguments["second_user"], at)
		p.say(true, "Each rotation ends on %s, so programs restart twice. In between, they cannot see or cancel their queries with pg_stat_activity or pg_cancel_backend.", user)
	case s.Rotator == Overlap:
		p.say(true, "%s keeps two passwords at %s.", user, at)
		p.say(true, "On MySQL, each change empties the login cache, so clients need TLS or the server's public key.")
	default:
		p.say(true, "The account %s changes its only password in place, at %s.", user, at)
		p.say(true, "All programs then restart at once: the service is down until they have started, and new connections fail before that.")
		isMySQL, changesRoutes := s.Arguments["kind"] == "mysql", t.isLoopback()
		p.say(isMySQL && changesRoutes, "So does each account that accepts the password on that server's socket or loopback address. Other hosts of the account keep the old password.")
		p.say(isMySQL && !changesRoutes, "Other hosts of the account, such as %s@localhost, keep the old password.", user)
		p.say(!t.isAdopted() && !t.schedule.OverlapRejected, "'%s --overlap' avoids that outage.", ScheduleCommand(s))
	}
	p.say(s.Rotator == Overlap && !t.r.Compromised, "The old password works until all programs have the new one.")
	p.say(covered.areOptional && len(covered.addresses) > 0, "Only %s is required. The proof names each other address at which the worker cannot log in.", describeAddress(mainAddress(s)))
	p.say(isMainUnused, "No variable has %s. If another server is the primary now, run '%s host=HOST port=PORT'.", describeAddress(mainAddress(s)), ScheduleCommand(s))
	p.say(len(covered.unverified) > 0, "%s", notVerified(covered.unverified))
	p.say(len(covered.following) > 0, "Follows the rotation: %s.", variableNames(s, covered.following))
	p.say(len(covered.unrelated) > 0, "Unrelated, and unchanged: %s.", variableNames(s, covered.unrelated))
	waitsFor, problem := covered.obstacle(t.replacesLeak()), covered.obstacle(false)
	p.say(waitsFor != "", "No rotation can begin, because %s.", waitsFor)
	p.say(waitsFor == "" && problem != "", "The leak does not wait, although %s.", problem)
	if IsDatabase(before.GetRotator()) {
		var dropped []string
		for _, old := range permitted(before) {
			if text := describeAddress(old); findAddress(append(permitted(s), covered.addresses...), old) == nil && !slices.Contains(dropped, text) {
				dropped = append(dropped, text)
				p.say(true, "%s is no longer rotated or checked. If it is another server, it keeps the passwords that it has.", text)
			}
		}
	}
	return nil
}
