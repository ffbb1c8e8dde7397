package variables

import (
	"cmp"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

// When a database password gets a schedule, each variable of the environment that has it for the
// same account becomes a reference. With two accounts, so does the username.

// piece is a part of a variable, with the text that programs get for it.
type piece struct {
	part *conclavev1.ReferencePart
	text string
}

func textPiece(text string) piece { return piece{&conclavev1.ReferencePart{Text: text}, text} }

func (p *schedulePlan) piecesOf(v reference.Variable) (all []piece) {
	if !v.Reference {
		return []piece{textPiece(v.Value)}
	}
	sources := v.Sources[1:]
	for _, part := range p.before[v.Name].reference.GetParts() {
		if part.Field == "" {
			all = append(all, piece{part, part.Text})
			continue
		}
		all = append(all, piece{part, reference.Encode(part, sources[0].Value)})
		sources = sources[1:]
	}
	return all
}

// withField puts a field of the target in the place of a span. It changes nothing if the span is
// neither a whole piece nor inside a text.
func (p *schedulePlan) withField(all []piece, at codec.Span, field string) []piece {
	start := 0
	for i, x := range all {
		from, to := at.Start-start, at.End-start
		start += len(x.text)
		isInside, isWhole := from >= 0 && to <= len(x.text), from == 0 && to == len(x.text)
		switch {
		case !isInside, x.part.Field != "" && !isWhole:
		case reference.PlaceOf(x.part) == p.target && x.part.Field == field:
			return all
		default:
			parts := []piece{textPiece(x.text[:from]), {p.part(field, at.InURL), x.text[from:to]}, textPiece(x.text[to:])}
			return slices.Concat(all[:i], slices.DeleteFunc(parts, func(x piece) bool { return x.text == "" }), all[i+1:])
		}
	}
	return all
}

// link stores the new parts of a variable, if they differ.
func (p *schedulePlan) link(name string, all []piece) {
	linked := &conclavev1.Reference{Name: name}
	for _, x := range all {
		linked.Parts = append(linked.Parts, x.part)
	}
	hasTarget := slices.ContainsFunc(linked.Parts, func(part *conclavev1.ReferencePart) bool { return reference.PlaceOf(part) == p.target })
	if hasTarget && reference.Text(linked) != reference.Text(cmp.Or(p.before[name].reference, new(conclavev1.Reference))) {
		p.moved[name] = linked.Parts
	}
}

func (p *schedulePlan) linkWhole(v reference.Variable, field string) {
	p.link(v.Name, p.withField(p.piecesOf(v), codec.Span{End: len(v.Value)}, field))
}

// linkAccount finds the variables of the account. UserVariable is one that the caller has named.
func (p *schedulePlan) linkAccount(userVariable string) error {
	s, user := p.settings, p.settings.Arguments["user"]
	if rotation.Alternates(s) {
		var err error
		if user, err = p.planUserField(); err != nil {
			return err
		}
	}
	named, _ := codec.AccountIn(p.variable.Value)
	values, userVariables := p.values(), []string{userVariable}
	for _, v := range p.all {
		isSource := func(x reference.Source) bool {
			return x.Place == p.Place && x.Field == p.Field
		}
		hasSource := slices.ContainsFunc(v.Sources, isSource)
		a, password := codec.AccountIn(v.Value)
		dependsOnSet := v.Set != "" || v.UsesSet
		switch {
		case v.Err != nil || v.Issued() || dependsOnSet:
		case password == p.secret && a.User == user:
			if hasSource || a.Kind == s.Arguments["kind"] || a.Kind == named.Kind {
				p.linkConnection(v)
			}
		case v.Value == p.secret:
			siblings := codec.SiblingsOf(v.Name, values, s.Arguments["kind"])
			isSameAccount := len(siblings.Accounts) > 0 && siblings.Accounts[0].User == user && siblings.Accounts[0].Kind == s.Arguments["kind"]
			if isSameAccount && (hasSource || siblings.IsDatabase) {
				p.linkWhole(v, s.Field)
				userVariables = append(userVariables, siblings.UserVariable)
			}
		}
	}
	if !rotation.Alternates(s) {
		return nil
	}
	if userVariable != "" && values[userVariable] != user {
		return invalid("%.80s is no variable with the username %s; see '%s'", userVariable, user, p.home.scope().Command("env list"))
	}
	for _, v := range p.all {
		if slices.Contains(userVariables, v.Name) && (v.Set != "" || v.UsesSet) {
			return invalid("%s comes from a shared set, but the username changes with the password; store both in the set, or both in the service", v.Name)
		} else if slices.Contains(userVariables, v.Name) {
			p.linkWhole(v, s.IdField)
		}
	}
	return nil
}

func (p *schedulePlan) linkConnection(v reference.Variable) {
	all, around := p.piecesOf(v), codec.AroundPassword(v.Value)
	if around.Ambiguous {
		return
	}
	all = p.withField(all, codec.Span{Start: len(around.Before), End: len(v.Value) - len(around.After), InURL: around.InURL}, p.settings.Field)
	if at, found := codec.UserSpan(v.Value); found && rotation.Alternates(p.settings) {
		all = p.withField(all, at, p.settings.IdField)
	}
	p.link(v.Name, all)
}

// planUserField chooses the field of the target that has the username, and returns its value.
func (p *schedulePlan) planUserField() (string, error) {
	s := p.settings
	first, second, existing := s.Arguments["user"], s.Arguments["second_user"], p.fieldsNow
	if p.Place != p.target {
		existing = nil
	}
	for _, field := range []string{s.IdField, idField, "username", "user"} {
		if user := existing[field]; user == first || user == second {
			s.IdField = field
			return user, nil
		}
	}
	if s.IdField != "" {
		return "", invalid("the field %s of %s must be %s or %s; correct user= and second_user=", s.IdField, p.target, first, second)
	}
	s.IdField = "username"
	if s.Field == valueField {
		s.IdField = idField
	}
	if _, exists := existing[s.IdField]; exists {
		return "", invalid("%s has another username in its field %s; correct that, or pass user=NAME", p.target, s.IdField)
	}
	p.fields[s.IdField] = first
	return first, nil
}
