package team

import (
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

// noteKnown lists the values that the person may know, and that can still work.
func (p *report) noteKnown() error {
	q := p.Variables.For(p.call)
	q.Tx = p.unguarded()
	subject, err := p.subject()
	if err != nil {
		return err
	}
	found, err := q.HadBy(p.ctx, subject)
	if err != nil {
		return err
	}
	p.omit(found.Gaps...)
	byPath := map[string][]variables.Known{}
	for _, k := range found.Known {
		if (p.coversSecret(k.Path) || p.coversSecret(k.From)) && p.isReplaceable(q, k) {
			byPath[k.Path] = append(byPath[k.Path], k)
		}
	}
	for _, secret := range slices.Sorted(maps.Keys(byPath)) {
		if len(p.Read) == maxListed {
			p.omit(fmt.Sprintf("Secrets after the first %d.", maxListed))
			break
		}
		if err := p.listKnown(q, byPath[secret]); err != nil {
			return err
		}
	}
	return nil
}

// subject selects the person's reads and writes, and the reads of what they have created. Most
// versions record only the writer's name.
func (p *report) subject() (variables.Subject, error) {
	e, reached := p.member.entity, p.reach()
	names := []string{e.Name}
	for _, l := range p.loginsOf(e) {
		names = append(names, l.Name)
	}
	for record := range p.tx.View.Scan(access.CertificatesPrefix, "") { // expired ones have written too
		c, err := state.Read(p.unguarded(), record, new(conclavev1.Certificate))
		if err != nil {
			return variables.Subject{}, err
		}
		if p.member.is(c.EntityId) {
			names = append(names, c.Name)
		}
	}
	s := variables.Subject{NeedsMetadata: p.team != nil, Is: func(r readers.Reader) readers.Certainty {
		isOwn := func(name string) bool { return strings.EqualFold(name, r.Name) }
		if r.Kind == readers.Writer && r.Who.GetEntityId() == "" && slices.ContainsFunc(names, isOwn) {
			return readers.Certain
		}
		return reached.Knows(r)
	}}
	if len(e.Merged) == 0 {
		s.Began = time.Unix(e.Created, 0)
	}
	return s, nil
}

func (p *report) placeOf(secret string) (_ reference.Place, record string) {
	m, name := p.Mounts.Of(p.tx.View, secret)
	place, _ := variables.PlaceIn(strings.TrimSuffix(secret, "/"+name), m, name)
	return place, m.Prefix + name
}

// isReplaceable is false for a field that has nothing to replace, such as a reference whose text
// only separates targets.
func (p *report) isReplaceable(q *variables.Query, k variables.Known) bool {
	if !k.IsSetting {
		return true
	}
	place, record := p.placeOf(k.Path)
	s, err := q.Open(place, 0)
	if err != nil { // it is deleted
		return true
	}
	if i := slices.IndexFunc(s.References, func(r *conclavev1.Reference) bool { return r.Name == k.Field }); i >= 0 {
		r := s.References[i]
		hasText := slices.ContainsFunc(r.Parts, func(p *conclavev1.ReferencePart) bool { return strings.Trim(p.Text, ":/@, ") != "" })
		return hasText && reference.Roles(r) == nil && !refersToPassword(r)
	}
	// An alternating username returns with every second rotation.
	isDeclared := class.Public(s.Custom[class.PublicKey]).Declared(k.Field, "") == reference.Setting
	return !isDeclared || p.tx.View.Index(state.SchedulesPrefix+record) == nil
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

// listKnown adds one secret, with the variables that deliver its values through a reference.
func (p *report) listKnown(q *variables.Query, all []variables.Known) error {
	place, record := p.placeOf(all[0].Path)
	row := &conclavev1.KnownSecret{Path: all[0].Path, Service: serviceOf(place.Path), Environment: p.tx.View.Index(record).Environment}
	certainties, isSetting := map[string]readers.Certainty{}, map[string]bool{}
	for _, k := range all {
		certainties[k.Field], isSetting[k.Field] = max(certainties[k.Field], k.Certainty), isSetting[k.Field] || k.IsSetting
		if k.Last.After(row.LastRead.AsTime()) {
			row.LastRead = timestamppb.New(k.Last)
		}
	}
	var settings []string
	for _, field := range slices.Sorted(maps.Keys(certainties)) {
		row.Fields, row.Uncertain = append(row.Fields, field), row.Uncertain || certainties[field] != readers.Certain
		if isSetting[field] {
			settings = append(settings, field)
		}
	}
	if certainties[""] != readers.No {
		row.Fields = nil
	}
	if len(settings) > 0 && row.Service != "" {
		p.omit(fmt.Sprintf("Copies of these settings of %s, which usually need no replacement: %s.", row.Path, strings.Join(settings, ", ")))
	}
	p.Read = append(p.Read, row)
	dependents, hidden, err := q.Dependents(place, "")
	if hidden > 0 {
		p.omit("References in services that you cannot see.")
	}
	for _, d := range dependents {
		if len(row.Fields) == 0 || slices.Contains(row.Fields, d.Field) {
			row.UsedBy = append(row.UsedBy, fmt.Sprintf("%s (%s) %s", d.Service, d.Environment, d.Variable))
		}
	}
	row.UsedBy = access.Sorted(row.UsedBy)
	return err
}
