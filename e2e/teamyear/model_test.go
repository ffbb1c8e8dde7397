//go:build accept && linux

package teamyear

import (
	"maps"
	"slices"
	"strings"
	"time"
)

const (
	day = 24 * time.Hour
	// The manual promises this many versions of an environment, and changes of a variable.
	retained = 10
	// memory is how long removed variables and silent readers are remembered.
	memory = 90 * day
)

// value is a literal, or the text of a reference. The zero value is an absent field.
type value struct {
	text string
	// credential is the secret part of the text, if it has one.
	credential string
	// target and field are what it refers to in another secret.
	target, field string
}

func (v value) isReference() bool { return strings.Contains(v.text, "${") }

type fields map[string]value

func (f fields) with(name string, v value) fields {
	out := fields{}
	maps.Copy(out, f)
	if out[name] = v; v.text == "" {
		delete(out, name)
	}
	return out
}

func (f fields) has(credential string) bool {
	return slices.ContainsFunc(keys(f), func(name string) bool { return f[name].credential == credential })
}

func keys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// change is an entry in the history of a variable.
type change struct {
	version  uint32
	verb, by string
	at       time.Time
	// expired means that the product may have dropped it.
	expired bool
}

// contact says that a person or app has read or written a credential.
type contact struct{ who, credential string }

// secret is the variables of an app, or a shared secret. It forgets nothing.
type secret struct {
	path     string
	versions []fields
	deleted  bool
	// history has the newest change first.
	history map[string][]change
	marked  map[string]bool
	// markedEarlier are the credentials that leaked while an earlier or deleted version had them.
	markedEarlier map[string]bool
	// contacts has the time of the last one.
	contacts map[contact]time.Time
	// lastUse is by person or app, and firstStored by credential.
	lastUse, firstStored map[string]time.Time
	// leftBehind is when a move last discarded the versions that had a credential.
	leftBehind map[string]time.Time
}

func newSecret(path string) *secret {
	return &secret{
		path: path, history: map[string][]change{}, marked: map[string]bool{}, markedEarlier: map[string]bool{},
		contacts: map[contact]time.Time{}, lastUse: map[string]time.Time{}, firstStored: map[string]time.Time{},
		leftBehind: map[string]time.Time{},
	}
}

func (s *secret) app() string         { return strings.TrimSuffix(s.path, "/config") }
func (s *secret) environment() string { return strings.Split(s.path, "/")[2] }

func (s *secret) current() fields {
	if s.deleted || len(s.versions) == 0 {
		return nil
	}
	return s.versions[len(s.versions)-1]
}

func (s *secret) write(by string, now time.Time, after fields) {
	before := s.current()
	s.versions, s.deleted, s.lastUse[by] = append(s.versions, after), false, now
	record := func(name, verb string) {
		s.history[name] = slices.Insert(s.history[name], 0, change{version: uint32(len(s.versions)), verb: verb, by: by, at: now})
	}
	for name, v := range after {
		switch before[name] {
		case v:
			continue
		case value{}:
			record(name, "added")
		default:
			record(name, "changed")
		}
		if s.contacts[contact{by, v.credential}] = now; s.firstStored[v.credential].IsZero() {
			s.firstStored[v.credential] = now
		}
	}
	for name := range before {
		if after[name].text == "" {
			record(name, "removed")
		}
	}
	for _, all := range s.history {
		for i := range all {
			if i >= retained || all[0].verb == "removed" && now.Sub(all[0].at) >= memory {
				all[i].expired = true
			}
		}
	}
}

// move takes only the current values along, and none of them is marked.
func (s *secret) move(now time.Time) {
	for _, version := range s.versions {
		for _, v := range version {
			if !s.current().has(v.credential) {
				s.leftBehind[v.credential] = now
			}
		}
	}
	s.versions = []fields{s.current()}
	clear(s.marked)
	clear(s.markedEarlier)
}

// retains reports whether one of the newest versions has a credential.
func (s *secret) retains(credential string) bool {
	return slices.ContainsFunc(s.versions[max(len(s.versions)-retained, 0):], func(f fields) bool { return f.has(credential) })
}

func (s *secret) read(by string, now time.Time) {
	s.lastUse[by] = now
	for _, v := range s.current() {
		s.contacts[contact{by, v.credential}] = now
	}
}

// model is what the team knows to be true. It uses no code of the product.
type model struct {
	apps, shared []*secret
	// exposed are the credentials that have leaked anywhere. No other may be reported as leaked.
	exposed map[string]bool
}

func (m *model) secrets() []*secret { return slices.Concat(m.apps, m.shared) }

func (m *model) at(path string) *secret {
	all := m.secrets()
	return all[slices.IndexFunc(all, func(s *secret) bool { return s.path == path })]
}

// variable is what an app receives under a name.
type variable struct {
	app                    *secret
	name, text, credential string
	// source and field are where the credential is stored.
	source *secret
	field  string
	broken bool
}

func (v variable) String() string { return v.app.app() + " " + v.name }

func (v variable) leaked() bool { return v.app.marked[v.credential] || v.source.marked[v.credential] }

func (m *model) resolve(app *secret, f fields, name string) variable {
	own := f[name]
	v := variable{app: app, name: name, credential: own.credential, source: app, field: name}
	if v.text = strings.ReplaceAll(own.text, "${PORT}", f["PORT"].text); own.target != "" {
		v.source, v.field = m.at(own.target), own.field
		stored := v.source.current()[own.field]
		v.text = strings.ReplaceAll(v.text, placeholder(own.target, own.field), stored.text)
		v.credential, v.broken = stored.credential, stored.text == ""
	}
	return v
}

func placeholder(target, field string) string { return "${secret/" + target + "#" + field + "}" }

func (m *model) variables(apps ...*secret) (all []variable) {
	for _, app := range apps {
		for _, name := range keys(app.current()) {
			all = append(all, m.resolve(app, app.current(), name))
		}
	}
	return all
}

func (m *model) starts(app *secret, f fields) bool {
	return !slices.ContainsFunc(keys(f), func(name string) bool { return m.resolve(app, f, name).broken })
}

// mark marks a credential wherever it is stored now, and in the retained versions of one
// environment.
func (m *model) mark(credential, environment string) {
	m.exposed[credential] = true
	for _, s := range m.secrets() {
		if s.current().has(credential) {
			s.marked[credential] = true
		}
		for _, version := range s.versions[max(len(s.versions)-retained, 0):] {
			if version.has(credential) && s.environment() == environment {
				s.markedEarlier[credential] = true
			}
		}
	}
}

// dependents returns the variables that refer to a shared secret.
func (m *model) dependents(s *secret) []variable {
	return slices.DeleteFunc(m.variables(m.apps...), func(v variable) bool { return v.source != s })
}

// places returns the fields that store a credential, as PATH#FIELD.
func (m *model) places(credential string) (all []string) {
	for _, s := range m.secrets() {
		for field, v := range s.current() {
			if v.credential == credential {
				all = append(all, "secret/"+s.path+"#"+field)
			}
		}
	}
	return all
}
