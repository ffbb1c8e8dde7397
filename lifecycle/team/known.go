package team

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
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
	for _, gap := range found.Gaps {
		p.omit(p.inTeamWords(gap))
	}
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

// configPath matches the paths that can be those of an environment's variables.
var configPath = lazyregexp.New(`[\w./-]+/config\b[^ ,.]*`)

// inTeamWords names the environments in a gap as the team knows them.
func (p *report) inTeamWords(gap string) string {
	return configPath.ReplaceAllStringFunc(gap, func(secret string) string {
		if _, name := p.Mounts.Of(p.tx.View, secret); p.team != nil && p.coversSecret(secret) && serviceOf(name) != "" {
			return journal.Title(name)
		}
		return secret
	})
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
	row.Scheduled = p.tx.View.Index(state.SchedulesPrefix+record) != nil
	certainties, isCredential, isReference := map[string]readers.Certainty{}, map[string]bool{}, map[string]bool{}
	for _, k := range all {
		certainties[k.Field], isCredential[k.Field] = max(certainties[k.Field], k.Certainty), isCredential[k.Field] || !k.IsSetting
		if k.Last.After(row.LastRead.AsTime()) {
			row.LastRead = timestamppb.New(k.Last)
		}
	}
	if s, err := q.Open(place, 0); err == nil { // otherwise no field is named
		for _, r := range s.References {
			isReference[r.Name] = true
		}
	}
	for _, field := range slices.Sorted(maps.Keys(certainties)) {
		row.Fields, row.Uncertain = append(row.Fields, field), row.Uncertain || certainties[field] != readers.Certain
		if !isCredential[field] && !isReference[field] { // the text of a reference can contain a password
			row.Settings = append(row.Settings, field)
		}
	}
	if certainties[""] != readers.No {
		row.Fields, row.Settings = nil, nil
	}
	p.Read = append(p.Read, row)
	dependents, hidden, err := q.Dependents(place, "")
	if hidden > 0 {
		p.omit("References in services that you cannot see.")
	}
	var rotation string
	for _, d := range dependents {
		if len(row.Fields) == 0 || slices.Contains(row.Fields, d.Field) {
			row.UsedBy = append(row.UsedBy, fmt.Sprintf("%s (%s) %s", d.Service, d.Environment, d.Variable))
			if row.Scheduled && rotation == "" && d.Service+"/"+d.Environment == path.Dir(place.Path) {
				rotation = advice.For(d.Service, d.Environment, "").Command("env rotate %s", d.Variable)
			}
		}
	}
	row.UsedBy = access.Sorted(row.UsedBy)
	switch {
	case !p.coversSecret(row.Path) || slices.Contains(p.kept, row.Environment):
	case rotation != "":
		row.Commands = []string{rotation}
	default:
		row.Commands = replacements(row, place, isReference)
	}
	return err
}

// replacements returns the commands that give the credentials of a secret new values. Most prompt
// for the value.
func replacements(row *conclavev1.KnownSecret, place reference.Place, isReference map[string]bool) (all []string) {
	if place.Static {
		return []string{advice.Command("rotation now %s", row.Path)}
	}
	scope, parts := advice.For(row.Service, row.Environment, ""), strings.Split(place.Path, "/")
	isPreview := len(parts) == 5 && parts[3] == reference.Previews
	if isPreview {
		scope = advice.For(parts[0]+"/"+parts[1], parts[2], parts[4])
	}
	for _, field := range access.Difference(row.Fields, row.Settings) {
		switch {
		case !isPreview && (row.Service == "" || row.Environment == ""):
			all = append(all, advice.Command("kv patch %s %s", row.Path, field))
		case isReference[field]:
			all = append(all, scope.Command("env set %s --ref", field))
		default:
			all = append(all, scope.Command("env set %s", field))
		}
	}
	return all
}
