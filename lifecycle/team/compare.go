package team

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/lifecycle/app"
)

// open returns a version of a KV secret with its references, the newest for 0. It returns nil if
// that is gone, or if a policy or guard keeps the secret from the caller.
func (p *report) open(at, name string, version uint32) *conclavev1.GetResponse {
	t, found := p.Mounts.Resolve(p.tx.View, engine.Read, at+"/data/"+name, func(*engine.Route) bool { return true })
	if !found || !p.mayRead(at, "/data/", name) {
		return nil
	}
	if _, err := p.Guard.Value(p.unguarded(), p.call.Now, p.by, t.Mount, name); err != nil {
		return nil
	}
	call := t.Mount.Call(p.unguarded(), p.call.Now)
	call.Path, call.Route = t.Rest, t.Route
	out, err := t.Route.Handle(p.ctx, call, &conclavev1.GetRequest{Version: version})
	if err != nil {
		return nil
	}
	return out.(*conclavev1.GetResponse)
}

// seen returns the digests of the values that a secret had between each reader's first and last
// read. It is exact if the last version of every reader is known and could be opened. Gone is the
// newest of those versions that could not.
func (p *report) seen(at, name string, reads []readers.Reader) (digests map[string]bool, gone uint32, exact bool) {
	digests, exact = map[string]bool{}, !slices.ContainsFunc(reads, inexact)
	for _, r := range reads {
		for version := r.Version; version > 0; version-- {
			old := p.open(at, name, version)
			if old == nil {
				gone, exact = max(gone, version), exact && version < r.Version
				p.omit("Values of versions that are gone, or that you cannot read.")
				break
			}
			for _, sum := range digestsOf(old) {
				digests[sum] = true
			}
			if old.Version.GetCreated().AsTime().Before(r.First) {
				break
			}
		}
	}
	return digests, gone, exact
}

// unchanged returns the fields whose current value the person has seen, under any name.
func (p *report) unchanged(at, name string, seen map[string]bool) (fields []string, compared bool) {
	current := p.open(at, name, 0)
	if current == nil {
		return nil, false
	}
	for field, sum := range digestsOf(current) {
		if seen[sum] {
			fields = append(fields, field)
		}
	}
	return access.Sorted(fields), true
}

// notePromoted lists the values that the person read in a secret, and that the secret of the same
// name has in another environment of the service.
func (p *report) notePromoted(at string, m *mount.Mount, name string) error {
	parts := strings.SplitN(name, "/", 4)
	if m.Engine.Type != "kv" || len(parts) < 4 {
		return nil
	}
	if p.team != nil && !p.mayRead(at, "/metadata/", name) {
		p.omit("Values that came from secrets whose metadata you cannot read.")
		return nil
	}
	history, err := p.Readers.History(p.tx.View, m.Prefix+name)
	if err != nil {
		return err
	}
	service, reads := parts[0]+"/"+parts[1], p.ownReads(history.Readers)
	if len(reads) == 0 {
		return nil
	}
	seen, gone, exact := p.seen(at, name, reads)
	var others []string
	for record := range p.tx.View.Scan(app.Prefix+service+"/", "") {
		others = append(others, record[len(app.Prefix):]+"/"+parts[3])
	}
	possible := p.possiblyFrom(at, name, gone, others)
	for _, other := range others {
		x := p.tx.View.Index(m.Prefix + other)
		if x == nil || other == name || !p.coversSecret(at+"/"+name) && !p.coversSecret(at+"/"+other) {
			continue
		}
		fields, compared := p.unchanged(at, other, seen)
		if !compared || !exact || gone > 0 {
			p.omit(fmt.Sprintf("Values that %s (%s) got from %s, which could not all be compared.", service, strings.Split(other, "/")[2], parts[2]))
		}
		certain := len(fields)
		if len(possible) > 0 {
			more, _ := p.unchanged(at, other, possible)
			fields = access.Sorted(append(fields, more...))
		}
		if len(fields) > 0 {
			p.list(&conclavev1.KnownSecret{
				Path: at + "/" + other, Service: serviceOf(other), Environment: x.Environment,
				Fields: fields, Uncertain: len(fields) > certain, LastRead: timestamppb.New(reads[0].Last),
			})
		}
	}
	return nil
}

// possiblyFrom returns the digests of the values that a version which is gone may have had: those
// of the next remaining version, and those that the other secrets may have stored before that one.
func (p *report) possiblyFrom(at, name string, gone uint32, others []string) map[string]bool {
	if gone == 0 {
		return nil
	}
	possible, replaced, m := map[string]bool{}, p.call.Now, p.mounted[at]
	if next := p.oldestAfter(at, name, gone); next != nil {
		replaced = next.Version.GetCreated().AsTime()
		for _, sum := range digestsOf(next) {
			possible[sum] = true
		}
	}
	for _, other := range others {
		current := p.open(at, other, 0)
		if current == nil {
			continue
		}
		digests, call := digestsOf(current), m.Call(p.unguarded(), p.call.Now)
		call.Path = other
		ages, _ := m.Engine.Credentials.Values.Variables(call) // without ages, nothing is ruled out
		for _, v := range ages {
			if v.Changed.AsTime().After(replaced) {
				delete(digests, v.Name)
			}
		}
		for _, sum := range digests {
			possible[sum] = true
		}
	}
	return possible
}

// oldestAfter returns nil if no later version can be opened.
func (p *report) oldestAfter(at, name string, gone uint32) *conclavev1.GetResponse {
	oldest := p.open(at, name, 0)
	for version := oldest.GetVersion().GetVersion(); version > gone+1; version-- {
		earlier := p.open(at, name, version-1)
		if earlier == nil {
			break
		}
		oldest = earlier
	}
	return oldest
}

// digestsOf treats a value that is no object as one field without a name. The value of a reference
// is its literal text, unless that only separates targets.
func digestsOf(secret *conclavev1.GetResponse) map[string]string {
	if secret.Value.GetObject() == nil {
		whole, _ := proto.Marshal(secret.Value) // it was stored
		return map[string]string{"": digest(string(whole))}
	}
	all := map[string]string{}
	for f := range object.Fields(secret.Value.GetObject()) {
		text, isText := object.Text(f.Value)
		if !isText {
			text = f.Value
		}
		all[f.Name()] = digest(string(text))
	}
	for _, r := range secret.References {
		var text strings.Builder
		for _, part := range r.Parts {
			text.WriteString(part.Text)
		}
		if strings.Trim(text.String(), ":/@, ") != "" {
			all[r.Name] = digest(text.String())
		}
	}
	return all
}
