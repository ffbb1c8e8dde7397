package reference

import (
	"cmp"
	"errors"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// MaxSets is the number of shared sets that a service can include.
const MaxSets = 8

// Inclusion returns the entry among a secret's references that includes the set at a place. Clients
// before 0.6.0 fail to resolve its first part, and so never start a program without the set.
func Inclusion(set Place, rank uint32) *conclavev1.Reference {
	return &conclavev1.Reference{Name: path.Dir(path.Dir(set.Path)), SetRank: rank, Parts: []*conclavev1.ReferencePart{
		{Field: "a shared set, which needs Conclave 0.6.0 or later"},
		{Mount: set.Mount, Path: set.Path, Field: "*", SharedSet: true},
	}}
}

// IsInclusion takes any entry, or nil.
func IsInclusion(r *conclavev1.Reference) bool { return r.GetSetRank() != 0 && len(r.Parts) == 2 }

// IsSetName tells the name of an inclusion from that of a variable.
func IsSetName(name string) bool { return strings.Contains(name, "/") }

// Inclusions returns those among a secret's references, in order of precedence.
func Inclusions(all []*conclavev1.Reference) (found []*conclavev1.Reference) {
	for _, r := range all {
		if IsInclusion(r) {
			found = append(found, r)
		}
	}
	slices.SortStableFunc(found, func(a, b *conclavev1.Reference) int { return cmp.Compare(a.SetRank, b.SetRank) })
	return found
}

// SetOf returns the secret with the variables of an included set.
func SetOf(inclusion *conclavev1.Reference) Place { return PlaceOf(inclusion.Parts[1]) }

// Set is a shared set as one service includes it.
type Set struct {
	// Name is OWNER/NAME.
	Name string
	Place
	Content
	// Supplies has the variables that the service gets from this set.
	Supplies map[string]bool
	Err      error
}

// Sets are in order of precedence.
type Sets []Set

var errNested = InvalidError{errors.New("it includes a set itself, which a set cannot")}

// openSets reads the sets that the secret at a place includes.
func openSets(at Place, own Content, read func(Place) (Content, error)) (all Sets) {
	for _, x := range Inclusions(own.References) {
		set := Set{Name: x.Name, Place: SetOf(x)}
		set.Content, set.Err = openTarget(at, x.Parts[1], read)
		if set.Err == nil && Inclusions(set.References) != nil {
			set.Content, set.Err = Content{}, errNested
		}
		all = append(all, set)
	}
	return all
}

func (c Content) names() (all []string) {
	for name := range c.Fields {
		all = append(all, name)
	}
	for _, r := range c.References {
		if !IsInclusion(r) {
			all = append(all, r.Name)
		}
	}
	slices.Sort(all)
	return all
}

// Failure returns why a set cannot be included, or nil.
func (s Set) Failure() error {
	if s.Err == nil {
		return nil
	}
	return &Error{s.Name, s.Place.String(), s.Err}
}

// supplier returns the set from which the service gets a variable, or nil.
func (all Sets) supplier(name string) *Set {
	for i := range all {
		if all[i].Supplies[name] {
			return &all[i]
		}
	}
	return nil
}

// Failure returns why the first set that fails cannot be included, or nil.
func (all Sets) Failure() error {
	for _, set := range all {
		if set.Err != nil {
			return set.Failure()
		}
	}
	return nil
}

// bind makes the names in the sets' references mean what the service gets under them, so that an
// override of DB_NAME also changes a set's DATABASE_URL.
func (all Sets) bind(own Content) {
	stored := slices.Clone(all)
	for i, set := range stored {
		all[i].References = nil
		for _, r := range set.References {
			bound := &conclavev1.Reference{Name: r.Name}
			for _, p := range set.withOverriddenNames(r.Parts) {
				bound.Parts = append(bound.Parts, stored.bindPart(set, own, p)...)
			}
			all[i].References = append(all[i].References, bound)
		}
	}
}

// withOverriddenNames puts back the names that a schedule has replaced, if the service overrides
// them. It would otherwise get the set's account instead of its own.
func (s Set) withOverriddenNames(parts []*conclavev1.ReferencePart) (all []*conclavev1.ReferencePart) {
	for i, p := range parts {
		name := p.GetReplaces()
		isSupplied, exists := s.Supplies[name]
		switch {
		case isSupplied || !exists:
			all = append(all, p)
		case i > 0 && parts[i-1].GetReplaces() == name:
			all[len(all)-1].Url = false // several parts replace only a name that is not encoded
		default:
			all = append(all, &conclavev1.ReferencePart{Field: name, Url: p.Url})
		}
	}
	return all
}

// KeepReplaced returns an edited reference whose parts still say which names they have replaced,
// which its text cannot.
func KeepReplaced(old, edited *conclavev1.Reference) *conclavev1.Reference {
	hasReplaced := func(p *conclavev1.ReferencePart) bool { return p.Replaces != nil }
	if !slices.ContainsFunc(old.GetParts(), hasReplaced) {
		return edited
	}
	if Text(old) == Text(edited) {
		return old
	}
	count := map[string]int{}
	for _, p := range old.Parts {
		count[p.GetReplaces()]++
	}
	for _, p := range edited.Parts {
		for _, was := range old.Parts {
			isSameTarget := p.Path != "" && PlaceOf(p) == PlaceOf(was) && p.Field == was.Field
			if isSameTarget && count[was.GetReplaces()] == 1 {
				p.Replaces = was.Replaces
			}
		}
	}
	return edited
}

func namesVariable(p *conclavev1.ReferencePart) bool { return p.Path == "" && p.Field != "" }

// bindPart leaves a name that stands for a reference to other names. That could be a cycle, and
// fails as a missing field.
func (all Sets) bindPart(set Set, own Content, p *conclavev1.ReferencePart) []*conclavev1.ReferencePart {
	if !namesVariable(p) {
		return []*conclavev1.ReferencePart{p}
	}
	from := own
	if supplier := all.supplier(p.Field); supplier != nil {
		from = supplier.Content
	}
	_, isLiteral := from.Fields[p.Field]
	switch inner := from.partsOf(p.Field); {
	case isLiteral || slices.ContainsFunc(inner, namesVariable):
		return []*conclavev1.ReferencePart{p}
	case inner != nil:
		return inline(p, inner)
	}
	// The service spells it in another case, and no reference can name that.
	if inner := set.partsOf(p.Field); inner != nil {
		return inline(p, inner)
	}
	return []*conclavev1.ReferencePart{{Mount: set.Mount, Path: set.Path, Field: p.Field, Url: p.Url, SharedSet: true}}
}

// partsOf returns nil unless a variable is a reference.
func (c Content) partsOf(name string) []*conclavev1.ReferencePart {
	for _, r := range c.References {
		if r.Name == name {
			return r.Parts
		}
	}
	return nil
}

// inline returns the parts that replace one. It keeps one that would be encoded twice, which then
// fails as a missing field.
func inline(p *conclavev1.ReferencePart, inner []*conclavev1.ReferencePart) (all []*conclavev1.ReferencePart) {
	if inner == nil || p.Url && slices.ContainsFunc(inner, (*conclavev1.ReferencePart).GetUrl) {
		return []*conclavev1.ReferencePart{p}
	}
	for _, x := range inner {
		x = proto.CloneOf(x)
		x.Url = x.Url || p.Url
		all = append(all, x)
	}
	return all
}

// expand replaces each part that names an included reference with the parts of that reference. A
// rotation can thus turn a set's variable into a reference without breaking a service that uses it.
func (all Sets) expand(parts []*conclavev1.ReferencePart) (expanded []*conclavev1.ReferencePart) {
	if len(all) == 0 {
		return parts
	}
	for _, p := range parts {
		var inner []*conclavev1.ReferencePart
		if set := all.supplier(p.Field); namesVariable(p) && set != nil {
			inner = set.partsOf(p.Field)
		}
		expanded = append(expanded, inline(p, inner)...)
	}
	return expanded
}
