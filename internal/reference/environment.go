package reference

import (
	"maps"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/dotenv"
)

// Origin is a layer of an environment: one of the constants, or a shared set as OWNER/NAME.
type Origin string

// The layers that precede the shared sets, in order of precedence.
const (
	FromOverride Origin = "override"
	FromPreview  Origin = "preview"
	FromService  Origin = "service"
)

// Set returns the name of the shared set, or "" for another layer.
func (o Origin) Set() string {
	if IsSetName(string(o)) {
		return string(o)
	}
	return ""
}

// Layers are those of a service. Service names the shared sets, which follow it.
type Layers struct {
	Overrides, Preview map[string]string
	Service            Content
}

// Entry is a variable before its reference is resolved.
type Entry struct {
	Name   string
	Origin Origin
	// Hidden are the later layers that have the name too.
	Hidden []Origin
	// Text is the value, unless Reference is set. The names in a reference mean what the service
	// gets under them.
	Text      string
	Reference *conclavev1.Reference
	// File stays set if an override or a preview replaces the value.
	File bool
	// Info is the server's description of the stored variable. Only Described sets it.
	Info *conclavev1.VariableInfo
	// usesSet says that a reference of the service names a variable of a set.
	usesSet bool
}

// Environment lists the variables of a service with their origins. A variable comes from the first
// layer that has its name. A set's variable also yields to another letter case. See
// docs/internals/design/secrets.md#one-view.
type Environment struct {
	// Entries are sorted by name.
	Entries []*Entry
	Sets    Sets

	at Place
	// own has the first three layers.
	own             Content
	byName, byUpper map[string]*Entry
	targets         reads
}

// EnvironmentOf returns that of the secret at a place. It reads the included sets immediately, and
// each target of a reference at most once, when a variable needs it.
func EnvironmentOf(at Place, layers Layers, read func(Place) (Content, error)) *Environment {
	e := &Environment{at: at, targets: reads{from: read, opened: map[Place]opened{}}}
	e.Sets = openSets(at, layers.Service, e.targets.read)
	e.stack(layers)
	e.Sets.bind(e.own)
	for _, r := range e.own.References {
		x := e.byName[r.Name]
		x.Reference = &conclavev1.Reference{Name: r.Name, Parts: e.Sets.expand(r.Parts)}
		x.usesSet = slices.ContainsFunc(r.Parts, func(p *conclavev1.ReferencePart) bool { return p.Path == "" && e.Sets.supplier(p.Field) != nil })
	}
	for _, set := range e.Sets {
		for _, r := range set.References {
			if set.Supplies[r.Name] {
				e.byName[r.Name].Reference = r
			}
		}
	}
	return e
}

// Described returns an environment without stored values, from the server's description. The order
// of its sets is that of their names.
func Described(stored *conclavev1.ServiceEnvironment, preview []string, overrides map[string]string) *Environment {
	e, layers := new(Environment), Layers{Overrides: overrides, Preview: map[string]string{}, Service: Content{Fields: map[string]string{}}}
	for _, name := range preview {
		layers.Preview[name] = ""
	}
	layerOf := func(set string) *Content {
		if set == "" {
			return &layers.Service
		}
		i := slices.IndexFunc(e.Sets, func(s Set) bool { return s.Name == set })
		if i < 0 { // the route of one environment has a row only for a set that fails
			i, e.Sets = len(e.Sets), append(e.Sets, Set{Name: set, Content: Content{Fields: map[string]string{}}})
		}
		return &e.Sets[i].Content
	}
	var variables []*conclavev1.VariableInfo
	for _, v := range stored.GetVariables() {
		if v.GetInclusion() {
			layerOf(v.Name)
			continue
		}
		c := layerOf(v.GetSet())
		c.Fields[v.Name], variables = "", append(variables, v)
		if v.GetFile() {
			c.Files = append(c.Files, v.Name)
		}
	}
	slices.SortFunc(e.Sets, func(a, b Set) int { return strings.Compare(a.Name, b.Name) })
	e.stack(layers)
	for _, v := range variables {
		if x := e.byName[v.Name]; x != nil {
			x.Info = v
			if v.Overrides != nil {
				x.Hidden = append(x.Hidden, Origin(*v.Overrides))
			}
		}
	}
	return e
}

// stack applies the precedence of the layers.
func (e *Environment) stack(layers Layers) {
	e.byName, e.byUpper = map[string]*Entry{}, map[string]*Entry{}
	e.addLayer(FromOverride, Content{Fields: layers.Overrides})
	e.addLayer(FromPreview, Content{Fields: layers.Preview})
	supplied := e.addLayer(FromService, layers.Service)

	e.own = Content{Fields: map[string]string{}, Credentials: layers.Service.Credentials}
	for _, fields := range []map[string]string{layers.Service.Fields, layers.Preview, layers.Overrides} {
		maps.Copy(e.own.Fields, fields)
	}
	for _, r := range layers.Service.References {
		if supplied[r.Name] {
			e.own.References = append(e.own.References, r)
		}
	}
	for i, set := range e.Sets {
		e.Sets[i].Supplies = e.addLayer(Origin(set.Name), set.Content)
	}
	slices.SortFunc(e.Entries, func(a, b *Entry) int { return strings.Compare(a.Name, b.Name) })
}

// addLayer returns for each name of the layer whether the service gets the variable from it.
func (e *Environment) addLayer(origin Origin, c Content) (supplied map[string]bool) {
	supplied = map[string]bool{}
	first := len(e.Entries)
	for _, name := range c.names() {
		earlier := e.byName[name]
		if origin.Set() != "" {
			earlier = e.AnyCase(name)
		}
		supplied[name] = earlier == nil
		if earlier == nil {
			x := &Entry{Name: name, Origin: origin, Text: c.Fields[name]}
			e.Entries, e.byName[name] = append(e.Entries, x), x
		} else if !slices.Contains(earlier.Hidden, origin) {
			earlier.Hidden = append(earlier.Hidden, origin)
		}
	}
	for _, x := range e.Entries[first:] { // afterward, because one layer can have two spellings
		if e.byUpper[strings.ToUpper(x.Name)] == nil {
			e.byUpper[strings.ToUpper(x.Name)] = x
		}
	}
	for _, name := range c.Files {
		if x := e.byName[name]; x != nil && x.storedIn() == origin {
			x.File = true
		}
	}
	return supplied
}

// storedIn returns the first of the variable's layers that is neither an override nor a preview, or
// "".
func (x *Entry) storedIn() Origin {
	for _, origin := range append([]Origin{x.Origin}, x.Hidden...) {
		if origin != FromOverride && origin != FromPreview {
			return origin
		}
	}
	return ""
}

// Entry returns nil if the environment has no such variable.
func (e *Environment) Entry(name string) *Entry { return e.byName[name] }

// AnyCase is Entry that also accepts another letter case.
func (e *Environment) AnyCase(name string) *Entry {
	if x := e.byName[name]; x != nil {
		return x
	}
	return e.byUpper[strings.ToUpper(name)]
}

// Names returns those of all variables.
func (e *Environment) Names() (names []string) {
	for _, x := range e.Entries {
		names = append(names, x.Name)
	}
	return names
}

// From returns the names of the variables with an origin.
func (e *Environment) From(origin Origin) (names []string) {
	for _, x := range e.Entries {
		if x.Origin == origin {
			names = append(names, x.Name)
		}
	}
	return names
}

// Is reports whether the variable exists, and has an origin.
func (x *Entry) Is(origin Origin) bool { return x != nil && x.Origin == origin }

// Set returns the shared set that the variable comes from, or "". The entry can be nil.
func (x *Entry) Set() string {
	if x == nil {
		return ""
	}
	return x.Origin.Set()
}

// HiddenSet returns the first set whose variable the entry hides, or "". The entry can be nil.
func (x *Entry) HiddenSet() string {
	if x != nil {
		if i := slices.IndexFunc(x.Hidden, func(o Origin) bool { return o.Set() != "" }); i >= 0 {
			return x.Hidden[i].Set()
		}
	}
	return ""
}

// Lacks returns a name in the reference of a variable that stands for no text, or "". The entry can
// be nil.
func (e *Environment) Lacks(x *Entry) string {
	if x == nil {
		return ""
	}
	for _, p := range x.Reference.GetParts() {
		if named := e.byName[p.Field]; namesVariable(p) && (named == nil || named.Reference != nil) {
			return p.Field
		}
	}
	return ""
}

// ContentOf converts the response of a KV read.
func ContentOf(stored *conclavev1.GetResponse) Content {
	c := Content{Owner: stored.GetMetadata().GetOwner(), Environment: stored.GetMetadata().GetEnvironment()}
	c.References, c.Files = Split(stored.GetReferences())
	if stored.GetValue().GetObject() != nil {
		c.Fields = dotenv.Fields(stored.Value.GetObject())
	}
	return c
}
