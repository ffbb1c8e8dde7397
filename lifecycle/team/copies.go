package team

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// exposure says where the person got a value.
type exposure struct {
	*contact
	uncertain bool
}

func (k *knowledge) remember(c *contact, values [][]byte, uncertain bool) {
	for _, value := range values {
		if old, known := k.values[string(value)]; !known || old.uncertain && !uncertain || !k.coversSecret(old.String()) && k.coversSecret(c.String()) {
			k.values[string(value)] = exposure{c, uncertain}
		}
	}
}

// rememberVersions collects the credentials of the versions that the person read, and those that
// the person added. A value that was replaced here can be current elsewhere.
func (k *knowledge) rememberVersions(c *contact) {
	previous, reads := new(conclavev1.Version), readers.History{Readers: c.reads}
	for i, v := range c.versions {
		written, replaced := v.Created.AsTime(), k.call.Now
		if i+1 < len(c.versions) {
			replaced = c.versions[i+1].Created.AsTime()
		}
		if read, _ := reads.WasRead(previous.Version+1, previous.Created.AsTime(), written); read && previous.Version+1 < v.Version {
			c.goneUntil = written
		}
		if read, uncertain := reads.WasRead(v.Version, written, replaced); read && !k.rememberChanges(c, 0, v.Version, uncertain) {
			c.goneUntil = replaced
		}
		if k.hasName(v.CreatedBy) {
			k.rememberChanges(c, previous.Version, v.Version, previous.Version+1 < v.Version)
		}
		previous = v
	}
	if !c.goneUntil.IsZero() {
		k.omit("Values of versions that are gone, or that you cannot read.")
		k.incomplete = append(k.incomplete, c)
	}
}

// rememberProposals collects the credentials that the person proposed, and a reviewer wrote.
func (k *knowledge) rememberProposals(c *contact) {
	if serviceOf(c.Path) == "" {
		return
	}
	call := c.mount.Call(k.q.Tx, k.call.Now)
	call.Path = c.Path
	history, err := c.mount.Engine.Credentials.Values.VariableHistory(call, "")
	if err != nil {
		k.omit(fmt.Sprintf("Proposals for %s, whose history cannot be opened.", c.Place))
	}
	for _, v := range history.GetVersions() {
		if !k.member.is(v.GetProposedByEntity()) || v.RestoredVersion != nil {
			continue
		}
		if v.Created.AsTime().After(c.last) {
			c.last = v.Created.AsTime()
		}
		if s, err := k.q.Open(c.Place, v.Version); err == nil {
			for _, name := range slices.Concat(v.Added, v.Changed) {
				k.remember(c, s.Credentials[name], false)
			}
		}
	}
}

// rememberChanges takes all credentials of a version if since is 0. It reports whether the version
// could be opened.
func (k *knowledge) rememberChanges(c *contact, since, version uint32, uncertain bool) bool {
	s, err := k.q.Open(c.Place, version)
	if err != nil {
		return false
	}
	var before map[string][][]byte
	if since > 0 {
		if old, err := k.q.Open(c.Place, since); err == nil {
			before = old.Credentials
		}
	}
	for field, values := range s.Credentials {
		if !slices.EqualFunc(values, before[field], bytes.Equal) {
			k.remember(c, values, uncertain)
		}
	}
	return true
}

// noteCopies lists every place that has a credential of the person's. A guessable value in another
// service can be equal by chance.
func (k *knowledge) noteCopies() {
	var values [][]byte
	for value := range k.values {
		values = append(values, []byte(value))
	}
	copies, err := k.q.Copies(k.ctx, values)
	if k.omit("Copies in secrets that you cannot read."); err != nil {
		k.omit("Some copies: " + fault.From(err).Msg)
	}
	for _, x := range copies {
		if from := k.exposureOf(x); k.coversSecret(x.Item.Path) || k.coversSecret(from.String()) {
			k.list(x.Item.Path, x.Field, from.last, from.uncertain || x.Guessable && serviceDirectory(x.Path) != serviceDirectory(from.Path))
		}
	}
}

func (k *knowledge) exposureOf(x variables.Copy) exposure {
	if from, equal := k.values[string(x.Values[0])]; equal {
		return from
	}
	longest, best := 0, exposure{contact: &contact{Place: x.Place}} // the copy can be encoded
	for value, from := range k.values {
		if len(value) > longest && bytes.Contains(x.Values[0], []byte(value)) {
			longest, best = len(value), from
		}
	}
	return best
}

// serviceDirectory returns OWNER/NAME of a path in a KV mount.
func serviceDirectory(path string) string {
	parts := strings.SplitN(path, "/", 3)
	return strings.Join(parts[:min(len(parts), 2)], "/")
}

// noteOtherEnvironments lists as uncertain the credentials that can have been promoted from a
// version that is gone, because they are older than its replacement.
func (k *knowledge) noteOtherEnvironments(c *contact) {
	parts, service := strings.SplitN(c.Path, "/", 4), serviceDirectory(c.Path)
	if len(parts) < 4 {
		return
	}
	for record := range k.tx.View.Scan(teams.AppsPrefix+service+"/", "") {
		other := reference.Place{Mount: c.Mount, Path: record[len(teams.AppsPrefix):] + "/" + parts[3]}
		if other == c.Place || !k.coversSecret(c.String()) && !k.coversSecret(other.String()) {
			continue
		}
		s, err := k.q.Open(other, 0)
		if err != nil {
			continue
		}
		for field, values := range s.Credentials {
			if len(values) > 0 && !s.Info[field].GetChanged().AsTime().After(c.goneUntil) {
				k.list(other.String(), field, c.last, true)
			}
		}
	}
}

// noteDependents names the variables that deliver a listed value through a reference.
func (k *knowledge) noteDependents() error {
	for _, known := range k.Read {
		m, name := k.Mounts.Of(k.tx.View, known.Path)
		p, _ := variables.PlaceIn(strings.TrimSuffix(known.Path, "/"+name), m, name)
		all, hidden, err := k.q.Dependents(p, "")
		if err != nil {
			return err
		}
		if hidden > 0 {
			k.omit("References in services that you cannot see.")
		}
		for _, d := range all {
			if len(known.Fields) == 0 || slices.Contains(known.Fields, d.Field) {
				known.UsedBy = append(known.UsedBy, fmt.Sprintf("%s (%s) %s", d.Service, d.Environment, d.Variable))
			}
		}
		known.UsedBy = access.Sorted(known.UsedBy)
	}
	return nil
}
