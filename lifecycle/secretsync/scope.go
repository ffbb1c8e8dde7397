package secretsync

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// scope is a sync as one transaction sees it. It needs the keys.
type scope struct {
	Sync
	store *Store
	tx    *state.Tx
	now   time.Time
	// mount is nil if it was disabled.
	mount     *mount.Mount
	mountPath string
	authors   []*access.Caller
	// stopped says why the sync can read nothing.
	stopped string
}

func (s *Store) scopeOf(tx *state.Tx, now time.Time, y Sync) (c *scope, err error) {
	c = &scope{Sync: y, store: s, tx: tx, now: now, mountPath: s.Mounts.PathOf(tx.View, y.Mount)}
	if c.mountPath == "" {
		c.mountPath, c.stopped = copies.NoMount, "the mount of the sync was disabled; run 'conclave sync delete'"
		return c, nil
	}
	c.mount = s.Mounts.ByPrefix(tx.View, y.Mount)
	c.authors, err = s.authors(tx.View, now, y)
	if len(c.authors) == 0 {
		c.stopped = "the author of the sync is disabled, or their credential is no longer valid; run 'conclave sync create' again"
	}
	return c, err
}

func (c *scope) call(name string) *engine.Call {
	return &engine.Call{Path: name, Now: c.now, Options: c.mount.Options, Tx: c.tx.Below(c.Mount)}
}

// covers reports whether a name in the mount is at or below the path of the sync.
func (y Sync) covers(name string) bool {
	return !strings.HasPrefix(name, engine.Private) && (y.Directory == "" || strings.HasPrefix(name+"/", y.Directory+"/"))
}

// names returns the secrets below the path and those that have copies, sorted. It needs no keys.
func (y Sync) names(v *state.View) (all []string) {
	for key := range v.Scan(y.Mount+y.Directory, "") {
		if name := key[len(y.Mount):]; y.covers(name) {
			all = append(all, name)
		}
	}
	for _, key := range copies.OfSync(v, y.Name) {
		all = append(all, strings.TrimPrefix(key, y.Mount))
	}
	return access.Sorted(all)
}

// environmentOf returns the label of a secret, and false for a preview or without a current value.
func (c *scope) environmentOf(name string) (environment string, exists bool, err error) {
	x, versioned := c.tx.View.Index(c.Mount+name), c.mount.Engine.Credentials.Values != nil
	if x == nil || x.Gone || x.Purge || x.GoneAt != 0 && x.GoneAt <= c.now.Unix() || versioned && x.Version == 0 {
		return "", false, nil
	}
	labels, err := mount.LabelsOf(c.tx.View, c.mount, name)
	return labels.Environment, true, err
}

// survey sorts the secrets below the path.
type survey struct {
	selected []string
	// skipped counts the others by reason. Their names are not for every caller.
	skipped map[string]int
}

// survey opens no value.
func (c *scope) survey() (*survey, error) {
	found := &survey{skipped: map[string]int{}}
	if c.stopped != "" {
		return found, nil
	}
	for _, name := range c.names(c.tx.View) {
		environment, exists, err := c.environmentOf(name)
		why := ""
		switch {
		case err != nil:
		case !exists:
			continue
		case environment == "":
			why = "they have no environment label (see 'conclave mount labels')"
		case !strings.EqualFold(environment, c.Settings.Environment):
			why = "they are in another environment"
		default:
			why, err = c.withheld(name)
		}
		if err != nil {
			return nil, err
		}
		if why == "" {
			found.selected = append(found.selected, name)
		} else {
			found.skipped[why]++
		}
	}
	return found, nil
}

// denied reports whether the author may read none of the secrets.
func (s *survey) denied() bool { return len(s.selected) == 0 && s.skipped[whyPermission] > 0 }

func (c *scope) notCovered(found *survey) (sentences []string) {
	if c.stopped != "" {
		return nil
	}
	for _, why := range slices.Sorted(maps.Keys(found.skipped)) {
		sentences = append(sentences, fmt.Sprintf("Secrets not synced because %s: %d.", why, found.skipped[why]))
	}
	if warning := c.expiryWarning(); warning != "" {
		sentences = append(sentences, warning)
	}
	return sentences
}

// Selects reports whether a secret has the path and the environment of the sync.
func (y Sync) Selects(item *inventory.Item) bool {
	return !item.Preview && y.Mount == item.Mount.Prefix && y.covers(item.Name) && strings.EqualFold(item.Environment, y.Settings.Environment)
}
