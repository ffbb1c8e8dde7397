package inventory

import (
	"path"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// JournalWrites calls JournalLeaks for each marked secret that a request has written. A rotation
// makes that call itself.
func (s *Store) JournalWrites(tx *state.Tx, now time.Time, author func() string) error {
	if !tx.View.Reaches(state.CompromisedPrefix, 1) {
		return nil
	}
	var marked []string
	written := map[string]bool{}
	for key := range tx.Written() {
		if key.Namespace != tx.View.Namespace() {
			continue
		}
		written[key.Path] = true
		if IsMarked(tx.View, key.Path) {
			marked = append(marked, key.Path)
		}
	}
	for _, key := range marked {
		before, _ := s.FindKey(tx.View.Begin(false), now, key) // a damaged secret must not block its replacement
		after, _ := s.FindKey(tx, now, key)
		if before == nil || after == nil || written[state.RotationsPrefix+key] {
			continue
		}
		if err := JournalLeaks(tx, now, before, after, author()); err != nil {
			return err
		}
	}
	return nil
}

// JournalLeaks records that a write has replaced leaked values of a credential, or has stored them
// again. The mark itself stays, so nothing else says when a leak ended.
func JournalLeaks(tx *state.Tx, now time.Time, before, after *Item, by string) error {
	if after.Deleted {
		return nil
	}
	var done []string
	add := func(what string, names []string) {
		if len(names) > 0 {
			done = append(done, what+" "+strings.Join(names, ", "))
		}
	}
	ended := access.Difference(before.Leaked, after.Leaked)
	isWhole := len(ended) == 0 || path.Base(after.Name) != reference.Config
	if before.Compromised != nil && after.Compromised == nil && isWhole {
		done = []string{"replaced the leaked value"}
	} else if len(ended) > 0 {
		fields, err := after.fields(tx, now)
		if err != nil {
			return err
		}
		var replaced []string
		for _, f := range fields {
			if slices.Contains(ended, f.Name) && !isOnlyReference(f) {
				replaced = append(replaced, f.Name)
			}
		}
		add("replaced the leaked value of", replaced)
		add("removed or moved the leaked value of", access.Difference(ended, replaced))
	}
	add("stored a leaked value as", access.Difference(after.Leaked, before.Leaked))
	if len(done) == 0 {
		return nil
	}
	e := &journal.Entry{Object: after.Path, By: by, Detail: strings.Join(done, ", and ")}
	if team, environment := teams.Of(tx.View, after.Key); team != "" {
		e.Team, e.Environments, e.Sentence = team, []string{environment}, e.Detail+" in "+journal.Title(after.Name)
	}
	return journal.Add(tx, now, journal.OfTeam(journal.Control, e.Team), e)
}

// isOnlyReference reports whether a field has its credential from a target, which can be the same
// one as before.
func isOnlyReference(f engine.Field) bool { return f.Reference != nil && len(f.Secret) == 0 }
