package reference

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// maxResolved keeps many references to a large value from exhausting a reader's memory.
const maxResolved = 4 << 20

// Place is a KV secret, the credential of a static role, or a role that issues credentials.
type Place struct {
	Mount, Path string
	// Static is set for everything but KV secrets.
	Static bool
	// Kind names an Issuer, and Parameters are the query for its request.
	Kind, Parameters string
}

// PlaceOf returns the secret of a target.
func PlaceOf(p *conclavev1.ReferencePart) Place {
	return Place{p.Mount, p.Path, p.Static, p.Kind, p.Parameters}
}

// String returns MOUNT/PATH.
func (p Place) String() string { return p.Mount + "/" + p.Path }

// APIPath returns the path at which the secret is read.
func (p Place) APIPath() string {
	if p.Static {
		return p.String()
	}
	return p.Mount + "/data/" + p.Path
}

// Content is one version of a secret.
type Content struct {
	Fields map[string]string
	// References include the inclusions of sets, and Files replace the marks of files.
	References         []*conclavev1.Reference
	Files              []string
	Owner, Environment string
	// Credentials are those in each field, and in the text of each reference. Clients omit them.
	Credentials map[string][][]byte
}

// Source is a field that a variable gets its value from.
type Source struct {
	Place
	Field, Value string
	Credentials  [][]byte
	Err          error
}

// Variable is what a program receives under one name.
type Variable struct {
	Name, Value string
	Reference   bool
	// Set is the shared set that the variable comes from. UsesSet says that one of the service's
	// own references names a variable of a set.
	Set     string
	UsesSet bool
	// Includer is the config that gets the variable from Set.
	Includer Place
	// Sources begin with the variable itself, which has no Value if it is a reference.
	Sources []Source
	// Err is an *Error for the first source that failed. Value is then empty.
	Err error
}

// Credentials returns those of all sources.
func (v Variable) Credentials() (all [][]byte) {
	for _, s := range v.Sources {
		all = append(all, s.Credentials...)
	}
	return all
}

// Issued reports whether a role issues a part of the variable. On a server, that part is empty.
func (v Variable) Issued() bool { return slices.ContainsFunc(v.Sources, Source.Issued) }

// Kind counts a source that failed as a credential.
func (v Variable) Kind() Kind {
	if v.Err != nil || v.Issued() || len(v.Credentials()) > 0 {
		return Credential
	}
	return Setting
}

// Error says why a reference cannot be resolved.
type Error struct {
	Variable, Target string
	Err              error
}

func (e *Error) Error() string {
	if IsSetName(e.Variable) {
		return fmt.Sprintf("the shared set %s cannot be included from %s: %s", e.Variable, e.Target, e.Err)
	}
	return fmt.Sprintf("%s refers to %s: %s", e.Variable, e.Target, e.Err)
}
func (e *Error) Unwrap() error { return e.Err }

// The causes of an Error, besides those of reading a target.
type (
	// InvalidError is a target outside the scope, or a result that is too large.
	InvalidError struct{ error }
	// LabelError is a target with the labels of another team or environment.
	LabelError struct{ error }
	// NoFieldError is a target whose secret exists.
	NoFieldError struct{}
)

func (NoFieldError) Error() string { return "the secret has no such field" }

// Variables resolves all variables by name. After them, a set that fails is a variable with its
// name and an error.
func (e *Environment) Variables() iter.Seq[Variable] {
	return func(yield func(Variable) bool) {
		for _, x := range e.Entries {
			if !yield(e.Resolve(x)) {
				return
			}
		}
		for _, set := range e.Sets {
			sources := []Source{{Place: e.at, Field: set.Name}, {Place: set.Place, Err: set.Err}}
			if set.Err != nil && !yield(Variable{Name: set.Name, Reference: true, Sources: sources, Err: set.Failure()}) {
				return
			}
		}
	}
}

// Resolve returns the value of one variable.
func (e *Environment) Resolve(x *Entry) Variable {
	v := Variable{Name: x.Name, Value: x.Text, Set: x.Set(), UsesSet: x.usesSet, Sources: []Source{e.stored(x)}}
	if v.Set != "" {
		v.Includer = e.at
	}
	if x.Reference == nil {
		return v
	}
	var value strings.Builder
	for _, p := range x.Reference.Parts {
		s := Source{Value: p.Text}
		if p.Field != "" {
			s = e.source(p)
			v.Sources = append(v.Sources, s)
		}
		if v.Err != nil {
			continue
		}
		if e.targets.size <= maxResolved {
			n, _ := value.WriteString(Encode(p, s.Value))
			e.targets.size += n
		}
		if e.targets.size > maxResolved {
			s.Err = InvalidError{fmt.Errorf("the references add up to more than %d MiB", maxResolved>>20)}
		}
		if s.Err != nil {
			v.Err = &Error{v.Name, Target(p), s.Err}
		}
	}
	if v.Reference = true; v.Err == nil {
		v.Value = value.String()
	}
	return v
}

// stored returns a variable as its layer has it.
func (e *Environment) stored(x *Entry) Source {
	if set := e.Sets.supplier(x.Name); set != nil {
		return Source{Place: set.Place, Field: x.Name, Value: x.Text, Credentials: set.Credentials[x.Name]}
	}
	return Source{Place: e.at, Field: x.Name, Value: x.Text, Credentials: e.own.Credentials[x.Name]}
}

func (e *Environment) source(p *conclavev1.ReferencePart) Source {
	if PlaceOf(p) != (Place{}) {
		target, err := openTarget(e.at, p, e.targets.read)
		value, has := target.Fields[p.Field]
		if !has {
			return Source{Place: PlaceOf(p), Field: p.Field, Err: cmp.Or[error](err, NoFieldError{})}
		}
		return Source{Place: PlaceOf(p), Field: p.Field, Value: value, Credentials: target.Credentials[p.Field]}
	}
	switch x := e.byName[p.Field]; {
	case x == nil:
		return Source{Place: e.at, Field: p.Field, Err: NoFieldError{}}
	case x.Reference != nil:
		return Source{Place: e.stored(x).Place, Field: p.Field, Err: NoFieldError{}}
	default:
		return e.stored(x)
	}
}

type opened struct {
	Content
	err error
}

// reads is what a service and its sets have in common.
type reads struct {
	from   func(Place) (Content, error)
	opened map[Place]opened
	size   int
}

func (r *reads) read(p Place) (Content, error) {
	target, known := r.opened[p]
	if !known {
		target.Content, target.err = r.from(p)
		r.opened[p] = target
	}
	return target.Content, target.err
}

// openTarget reads a target for the secret at a place, if it is within its scope.
func openTarget(at Place, p *conclavev1.ReferencePart, read func(Place) (Content, error)) (Content, error) {
	scope := ScopeOf(at.Path)
	if err := scope.Check(p); err != nil {
		return Content{}, InvalidError{err}
	}
	content, err := read(PlaceOf(p))
	if err != nil {
		return Content{}, err
	}
	if err := scope.CheckLabels(content.Owner, content.Environment); err != nil && !p.Static {
		return Content{}, LabelError{err}
	}
	return content, nil
}
