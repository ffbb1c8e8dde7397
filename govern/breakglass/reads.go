package breakglass

import (
	"cmp"
	"context"
	"net/netip"
	"path"
	"slices"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// kindReaders names the record of readers in exclusions.
const kindReaders = "readers"

// findReaders adds to the scope who has read its secrets.
func (f *search) findReaders() error {
	home := f.spaceOf(f.scope.Namespace)
	if home == nil {
		return nil
	}
	for _, record := range f.scope.Reads {
		h, err := f.Readers.History(home.View, record)
		if err != nil {
			return err
		}
		for _, r := range append(h.Readers, f.holdersInConfig(home, record)...) {
			if r.Latest().Unix() >= f.scope.Since {
				f.scope.Readers = append(f.scope.Readers, r.Caller())
			}
		}
		if !h.ForgottenLast.IsZero() && h.ForgottenLast.Unix() >= f.scope.Since {
			f.omit(whyReaders, home, kindReaders, f.pathOf(home, record), droppedReaders(h))
		}
	}
	f.scope.Readers = access.Sorted(f.scope.Readers)
	return nil
}

// holdersInConfig returns those who have had a scheduled credential while its config had it.
func (f *search) holdersInConfig(in *space, record string) (all []readers.Reader) {
	prefix, name := splitRecord(record)
	m, q := f.Mounts.ByPrefix(in.View, prefix), f.Variables.Exempt(in.Begin(false), f.now, guard.Orders)
	if m == nil || in.Index(state.SchedulesPrefix+record) == nil {
		return nil
	}
	source := reference.Source{Place: reference.Place{Mount: f.Mounts.PathOf(in.View, prefix), Path: name}}
	fields, unreadable := q.FieldsOfAllVersions(m, name)
	for _, field := range fields {
		source.Credentials = append(source.Credentials, field.Secret...)
	}
	config := reference.Place{Mount: source.Mount, Path: path.Join(path.Dir(name), reference.Config)}
	found, err := q.WhoHad(context.Background(), variables.Wanted{Sources: []reference.Source{source}, Within: config})
	if err = cmp.Or(unreadable, err); err != nil { // it must not stop the order
		f.omit(whyReaders, in, kindReaders, f.pathOf(in, record), "the readers of its config are unknown: "+fault.From(err).Msg)
	}
	for _, gap := range found.Gaps {
		f.omit(whyReaders, in, kindReaders, f.pathOf(in, record), gap)
	}
	for _, h := range found.Holders {
		all = append(all, h.Reader)
	}
	return all
}

func droppedReaders(h readers.History) string {
	return "it had too many readers, and some from before " + h.ForgottenLast.UTC().Format(time.RFC3339) + " were dropped"
}

// needsReads reports whether the record of readers affects the targets.
func needsReads(s *cutoff.Scope, actions []string) bool {
	has := func(action string) bool { return slices.Contains(actions, action) }
	return s.Read != "" || s.NamesCallers() && (has(order.Rotate) || has(order.Quarantine) || has(order.Disable) && s.NamesTokens())
}

// findReads finds what the selected callers have read, also with credentials that have ended.
func (f *search) findReads(in *space) error {
	if !needsReads(f.scope, f.actions) || !f.scope.Covers(in.View) {
		return nil
	}
	if err := f.findGaps(in); err != nil {
		return err
	}
	for path := range in.Scan(readers.Prefix, "") {
		record := path[len(readers.Prefix):]
		h, err := f.Readers.History(in.View, record)
		if err != nil {
			return err
		}
		if !h.ForgottenLast.IsZero() {
			f.doubts[in.Key(record)] = droppedReaders(h)
		}
		for _, r := range h.Readers {
			hit, err := f.isReader(r)
			switch {
			case err != nil:
				return err
			case hit:
				f.read[in.Key(record)] = true
				if err := f.takeLoginOf(r); err != nil {
					return err
				}
			case f.reaches[in].Knows(r) != readers.No:
				f.doubts[in.Key(record)] = "a credential that a selected caller created has read it"
			case r.Who == nil && (f.scope.NamesIdentities() || f.scope.Origin != "" || f.scope.Network != ""):
				f.doubts[in.Key(record)] = "an earlier version recorded some of its readers without their entity, role and address"
			}
		}
	}
	return nil
}

// findWrites counts a variable that a selected person has set as one that they have read.
func (f *search) findWrites(in *space) error {
	if !needsReads(f.scope, f.actions) || !f.scope.Covers(in.View) || !f.scope.NamesIdentities() {
		return nil
	}
	for record := range in.Scan(variables.AppsPrefix, "") {
		config, exists := variables.ConfigOf(in.View, record[len(variables.AppsPrefix):])
		m := in.mounts[config.Mount]
		if !exists || m == nil || in.Index(m.Prefix+config.Path) == nil {
			continue
		}
		key, call := in.Key(m.Prefix+config.Path), m.Call(in.Begin(false), f.now)
		call.Path = config.Path
		origins, err := m.Engine.Credentials.Values.VariableOrigins(call)
		if err != nil {
			f.doubts[key] = "its writers are unknown: " + fault.From(err).Msg
		}
		for _, origin := range origins {
			for _, w := range origin.Writers {
				hit, err := f.wasSelected(w.Entity, &peerv1.Author{Namespace: in.Namespace(), EntityId: w.Entity})
				if err != nil {
					return err
				}
				if hit {
					f.read[key] = true
				}
			}
		}
	}
	return nil
}

func (f *search) findGaps(in *space) error {
	gaps, err := readers.Gaps(in.View, f.now, time.Unix(f.scope.Since, 0))
	for _, gap := range gaps {
		if !f.gaps[gap] { // one for the whole cluster appears in each namespace
			f.gaps[gap] = true
			f.omit(whyReaders, in, kindReaders, "", gap)
		}
	}
	return err
}

func (f *search) isReader(r readers.Reader) (bool, error) {
	who := r.Who
	if who == nil && serialForm.MatchString(r.ID) && (r.Kind == readers.Certificate || r.Kind == readers.Person) && f.scope.Certificate != "" {
		who = &peerv1.Author{Certificate: r.Name, Serial: r.ID}
	}
	return f.wasSelected(r.Caller(), who)
}

// wasSelected reports whether the selector matches a caller as it was recorded, or an ancestor of
// its token. The credential may have ended since. Who may be nil.
func (f *search) wasSelected(id string, who *peerv1.Author) (hit bool, err error) {
	if f.ids[id] || who == nil {
		return f.ids[id], nil
	}
	w := cutoff.Who{Namespace: who.Namespace, ID: id, Origin: who.Origin, Certificate: who.Certificate, Serial: who.Serial}
	w.Created, _ = netip.AddrFromSlice(who.Created)
	if !f.table.IsApprover(who.Serial) { // as at the gate
		w.From, _ = netip.AddrFromSlice(who.From)
		w.From = w.From.Unmap()
	}
	if home, open := f.root.In(who.Namespace); open && who.EntityId != "" && f.scope.NamesIdentities() {
		if w.Entity, err = f.entity(home, who.EntityId, nil); err != nil {
			return false, err
		}
	}
	return f.scope.HasCaller(f.root, &w) || slices.ContainsFunc(who.Parents, func(parent string) bool {
		if parent = access.ParentRecord(parent); access.IsCertificate(parent) {
			return f.ids[access.FirstSerial(parent, nil)]
		}
		return f.ids[token.AccessorOf(parent)]
	}), nil
}

func (f *search) takeLoginOf(r readers.Reader) error {
	isToken := r.Kind == readers.Token || r.Kind == readers.Person && r.Who.GetSerial() == "" && !serialForm.MatchString(r.ID)
	if !isToken && r.Who.GetEntityId() == "" {
		return nil
	}
	return f.takeLogin(f.spaceOf(r.Who.GetNamespace()), r.Caller(), r.Name, r.Who.GetEntityId())
}

// takeLogin makes the entity of a selected token a target if the order is to keep its holder out.
// The holder could otherwise log in again, and get a token that the selector does not name.
func (f *search) takeLogin(home *space, id, name, entity string) error {
	if f.hasLogins = f.hasLogins || entity != ""; home == nil || f.taken[id] || !f.scope.NamesTokens() || !f.has(order.Disable, order.Quarantine) {
		return nil
	}
	f.taken[id] = true
	if entity == "" {
		if slices.Contains(f.scope.Tokens, id) || slices.Contains(f.scope.Readers, id) { // a child needs its parent
			f.omit(whyNoEntity, home, kindToken, id, name)
		}
		return nil
	}
	e, err := f.entity(home.View, entity, nil)
	if e != nil && !f.taken[e.ID] {
		f.taken[e.ID] = true
		f.noteEntity(e)
		f.addEntity(home, e)
	}
	return err
}
