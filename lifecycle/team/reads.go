package team

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// flushReaders collects the reads that the nodes have not stored yet. The route then runs again.
func (p *report) flushReaders() error {
	behind, err := engine.Ask(p.ctx, p.call, "readers", func(ctx context.Context) ([]string, error) { return p.Readers.Flush(ctx), nil })
	if len(behind) > 0 {
		p.omit("The latest reads on " + strings.Join(behind, ", ") + ".")
	}
	return err
}

// knowledge finds the current values that a person has read or written.
type knowledge struct {
	*report
	q *variables.Query
	// names are those that versions record for the person's writes.
	names []string
	// values are the credentials that the person has had, including replaced ones.
	values map[string]exposure
	// incomplete are the secrets of which the person may have read a version that is gone.
	incomplete []*contact
}

// contact is a secret, and what the person had to do with it.
type contact struct {
	reference.Place
	mount    *mount.Mount
	reads    []readers.Reader
	versions []*conclavev1.Version
	// last is the time of the person's last read or write.
	last time.Time
	// goneUntil is when the newest version that the person may have read, and that is gone, was
	// replaced.
	goneUntil time.Time
}

// noteReads lists the secrets whose current value the person may know.
func (p *report) noteReads() error {
	k := &knowledge{report: p, q: p.Variables.For(p.call), values: map[string]exposure{}}
	k.q.Tx = p.unguarded()
	if err := k.findNames(); err != nil {
		return err
	}
	for _, at := range slices.Sorted(maps.Keys(p.mounted)) {
		m := p.mounted[at]
		if !m.Secrets() {
			continue
		}
		for _, name := range k.secretsIn(m) {
			if p.team != nil && m.IsKV() && !strings.HasPrefix(name, p.team.name+"/") {
				continue
			}
			if err := k.examine(&contact{Place: reference.Place{Mount: at, Path: name}, mount: m}); err != nil {
				return err
			}
		}
	}
	k.noteCopies()
	if err := k.noteUnrevoked(); err != nil {
		return err
	}
	for _, c := range k.incomplete {
		k.noteOtherEnvironments(c)
	}
	gaps, err := readers.Gaps(p.tx.View, p.call.Now, time.Time{})
	p.omit(gaps...)
	return cmp.Or(err, k.noteDependents())
}

// secretsIn returns the secrets that have readers, or that record their writers.
func (k *knowledge) secretsIn(m *mount.Mount) (names []string) {
	if m.Engine.Type == "kv" {
		return slices.Collect(m.Engine.Credentials.Scan(k.q.Tx.Below(m.Prefix), ""))
	}
	for record := range k.tx.View.Scan(readers.Prefix+m.Prefix, "") {
		names = append(names, record[len(readers.Prefix+m.Prefix):])
	}
	return names
}

func (k *knowledge) findNames() error {
	for _, l := range k.loginsOf(k.member.entity) {
		k.names = append(k.names, l.Name)
	}
	for record := range k.tx.View.Scan(access.CertificatesPrefix, "") {
		c, err := state.Read(k.q.Tx, record, new(conclavev1.Certificate))
		if err != nil {
			return err
		}
		if k.member.is(c.EntityId) {
			k.names = append(k.names, c.Name)
		}
	}
	k.names = append(k.names, k.member.entity.Name)
	return nil
}

func (k *knowledge) isReader(r readers.Reader) bool {
	return k.member.is(r.Who.GetEntityId()) || r.Kind == readers.Writer && k.isWriter(engine.VariableWriter{Name: r.Name, Entity: r.Who.GetEntityId()})
}

func (k *knowledge) isWriter(w engine.VariableWriter) bool {
	return k.member.is(w.Entity) || w.Entity == "" && k.hasName(w.Name)
}

func (k *knowledge) hasName(name string) bool {
	return slices.ContainsFunc(k.names, func(own string) bool { return strings.EqualFold(own, name) })
}

func (k *knowledge) examine(c *contact) error {
	record := c.mount.Prefix + c.Path
	if k.tx.View.Index(record) == nil {
		return nil
	}
	if k.team != nil && c.mount.IsKV() && !k.q.May(policy.Read, c.Mount+"/metadata/"+c.Path) {
		k.omit("Secrets whose metadata you cannot read, and values that came from them.")
		return nil
	}
	history, err := k.Readers.History(k.tx.View, record)
	if err != nil {
		return err
	}
	if !history.ForgottenLast.IsZero() {
		k.omit(fmt.Sprintf("Earlier reads of secrets that have had more than %d readers.", readers.Most))
	}
	if c.reads = slices.DeleteFunc(history.Readers, func(r readers.Reader) bool { return !k.isReader(r) }); len(c.reads) > 0 {
		c.last = c.reads[0].Last
	}
	if c.mount.Engine.Type != "kv" {
		return k.noteUnversioned(c)
	}
	if c.versions, err = k.q.Versions(c.Place); err != nil { // a damaged secret must not block a removal
		k.omit(fmt.Sprintf("%s, which cannot be opened.", c.Place))
	}
	for _, v := range c.versions {
		if k.hasName(v.CreatedBy) && v.Created.AsTime().After(c.last) {
			c.last = v.Created.AsTime()
		}
	}
	if len(c.versions) == 0 || c.last.IsZero() && serviceOf(c.Path) == "" { // variables also record the writer's entity
		return nil
	}
	k.rememberVersions(c)
	k.rememberProposals(c)
	return k.noteFields(c)
}

// noteUnversioned handles static roles and KV version 1.
func (k *knowledge) noteUnversioned(c *contact) error {
	if len(c.reads) == 0 || !k.coversSecret(c.String()) {
		return nil
	}
	item, err := k.Inventory.Find(k.q.Tx, k.call.Now, c.String())
	// The previous password of alternating accounts stays valid, and a write can keep fields.
	changed := item != nil && item.Made.After(c.last)
	if err != nil || changed && !c.mount.IsKV() && !item.Alternates && item.Made.Sub(c.last) > time.Second {
		return err
	}
	k.list(c.String(), "", c.last, changed)
	if p, readable := variables.PlaceIn(c.Mount, c.mount, c.Path); !readable || k.q.MayRead(p) != nil {
		return nil
	}
	fields, err := k.q.FieldsOf(c.mount, c.Path)
	for _, f := range fields {
		k.remember(c, f.Secret, changed)
	}
	return err
}

// noteFields lists the fields whose readers or writers include the person.
func (k *knowledge) noteFields(c *contact) error {
	covered, newest := k.coversSecret(c.String()), c.versions[len(c.versions)-1]
	s, err := k.q.Open(c.Place, 0)
	if err != nil {
		if covered && !c.last.IsZero() {
			readNewest := slices.ContainsFunc(c.reads, func(r readers.Reader) bool { return r.Version == newest.Version })
			k.list(c.String(), "", c.last, !readNewest && newest.Created.AsTime().After(c.last))
		}
		return nil
	}
	var settings []string
	for _, field := range k.fieldsOf(s) {
		a, err := k.q.ReadersOf(c.Place, field)
		if err != nil {
			return err
		}
		certain := slices.ContainsFunc(a.Certain, k.isReader) || slices.ContainsFunc(a.Writers, k.isWriter)
		if !certain && !slices.ContainsFunc(a.Possible, k.isReader) {
			continue
		}
		c.last = cmp.Or(c.last, a.Written)
		if k.remember(c, s.Credentials[field], !certain); covered {
			k.list(c.String(), field, c.last, !certain)
		}
		if len(s.Credentials[field]) == 0 {
			settings = append(settings, field)
		}
	}
	if covered && len(settings) > 0 && serviceOf(c.Path) != "" && len(k.Read) < maxListed {
		k.omit(fmt.Sprintf("Copies of these settings of %s, which usually need no replacement: %s.", c.Place, strings.Join(settings, ", ")))
	}
	return nil
}

// fieldsOf omits the fields that have nothing to replace, such as references whose text only
// separates targets. Raw bytes have the empty name.
func (k *knowledge) fieldsOf(s *variables.Secret) []string {
	if s.Info == nil {
		return []string{""}
	}
	fields := slices.Collect(maps.Keys(s.Fields))
	if k.tx.View.Index(state.SchedulesPrefix+s.Record) != nil { // an alternating username returns with every second rotation
		public := class.Public(s.Custom[class.PublicKey])
		fields = slices.DeleteFunc(fields, func(name string) bool {
			return public.Declared(name, "") == reference.Setting && len(s.Credentials[name]) == 0
		})
	}
	for _, r := range s.References {
		if len(s.Credentials[r.Name]) == 0 && (reference.Roles(r) != nil || refersToPassword(r)) {
			continue
		}
		if slices.ContainsFunc(r.Parts, func(p *conclavev1.ReferencePart) bool { return strings.Trim(p.Text, ":/@, ") != "" }) {
			fields = append(fields, r.Name)
		}
	}
	return access.Sorted(fields)
}

// refersToPassword reports whether a reference is a connection string whose whole password comes
// from a target, as after "env schedule".
func refersToPassword(r *conclavev1.Reference) bool {
	const target = "TARGET"
	var text strings.Builder
	for _, p := range r.Parts {
		text.WriteString(p.Text)
		if p.Field != "" {
			text.WriteString(target)
		}
	}
	return codec.AroundPassword(text.String()).Password == target
}

// serviceOf returns OWNER/NAME if a KV secret holds variables.
func serviceOf(name string) string {
	if parts := strings.Split(name, "/"); len(parts) == 4 && parts[3] == "config" {
		return parts[0] + "/" + parts[1]
	}
	return ""
}

// list adds a field to the report. The empty name means the whole secret.
func (k *knowledge) list(path, field string, last time.Time, uncertain bool) {
	i := slices.IndexFunc(k.Read, func(x *conclavev1.KnownSecret) bool { return x.Path == path })
	if i < 0 && len(k.Read) == maxListed {
		k.omit(fmt.Sprintf("Secrets after the first %d.", maxListed))
		return
	}
	if i < 0 {
		m, name := k.Mounts.Of(k.tx.View, path)
		known := &conclavev1.KnownSecret{Path: path, Service: serviceOf(name), Environment: k.tx.View.Index(m.Prefix + name).Environment, Uncertain: uncertain}
		if !last.IsZero() {
			known.LastRead = timestamppb.New(last)
		}
		if field != "" {
			known.Fields = []string{field}
		}
		k.Read = append(k.Read, known)
	} else if known := k.Read[i]; field != "" && len(known.Fields) > 0 && !slices.Contains(known.Fields, field) {
		known.Fields, known.Uncertain = access.Sorted(append(known.Fields, field)), known.Uncertain || uncertain
	}
}
