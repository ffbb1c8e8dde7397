package agent

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/client"
)

// Mapping names a value: a field of what a path holds, or all of it if Field is empty.
type Mapping struct{ Name, Path, Field string }

// ParseMapping reads NAME=PATH#FIELD, or NAME=PATH.
func ParseMapping(text string) (Mapping, error) {
	name, from, _ := strings.Cut(text, "=")
	path, field, _ := strings.Cut(from, "#")
	path = strings.Trim(path, "/")
	if !nameable.MatchString(name) || path == "" {
		return Mapping{}, fmt.Errorf("%q names no value: write NAME=PATH#FIELD, such as DB_PASSWORD=secret/app#password", text)
	}
	return Mapping{name, path, field}, nil
}

func (m Mapping) source() string {
	if m.Field == "" {
		return m.Path
	}
	return m.Path + "#" + m.Field
}

// content is what a path holds: all of it, and its fields as text if it has some.
type content struct {
	all    string
	fields map[string]string
	// at is the path of the read that gives it, and version is 0 for what has no versions.
	at      string
	version uint32
}

func contentOf(s *client.Secret) content {
	c := content{all: string(s.Bytes()), version: s.Version}
	if s.IsObject() {
		c.fields = map[string]string{}
		for _, name := range s.Fields() {
			c.fields[name] = s.Field(name)
		}
	}
	return c
}

// contentOfAnswer leaves out when a rotated password changes, which is another time at each
// reading.
func contentOfAnswer(output []byte) content {
	fields := map[string]json.RawMessage{}
	_ = json.Unmarshal(output, &fields) // an empty answer has none
	if _, rotated := fields["last_vault_rotation"]; rotated {
		maps.DeleteFunc(fields, func(name string, _ json.RawMessage) bool { return schedule[name] })
		output, _ = json.Marshal(fields)
	}
	c := content{all: string(output), fields: map[string]string{}}
	for name, value := range fields {
		var text string
		if value[0] != '"' || json.Unmarshal(value, &text) != nil {
			text = string(value)
		}
		c.fields[name] = text
	}
	return c
}

// schedule are the fields that tell of rotations.
var schedule = map[string]bool{
	"ttl": true, "pending": true, "last_vault_rotation": true, "next_vault_rotation": true, "rotation_period": true, "rotation_schedule": true, "rotation_window": true,
}

var (
	// nameable is what shells take for the name of a variable.
	nameable = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)
	unfit    = regexp.MustCompile(`[^A-Z0-9_]`)
	// steering are variables by which somebody who may only write the secret could have the program
	// run code of theirs.
	steering = regexp.MustCompile(`^(PATH|IFS|BASH_ENV|SHELLOPTS|PS4|PROMPT_COMMAND|LD_.*|DYLD_.*|GCONV_PATH|GIT_SSH_COMMAND|CLASSPATH|JAVA_TOOL_OPTIONS|_JAVA_OPTIONS|JDK_JAVA_OPTIONS|DOTNET_STARTUP_HOOKS|NODE_(OPTIONS|PATH)|PERL5(LIB|OPT)|PYTHON(PATH|HOME|STARTUP)|RUBY(LIB|OPT))$`)
)

// Steers reports whether a variable changes how programs run, as PATH and LD_PRELOAD do.
func Steers(name string) bool { return steering.MatchString(name) }

// variables names all values: those that are mapped as the mapping says, and the other fields of
// the paths by their own names in upper case.
func variables(paths []string, mappings []Mapping, contents map[string]content) (map[string]string, error) {
	values, sources := map[string]string{}, map[string]Mapping{}
	mapped := map[string]bool{}
	for _, m := range mappings {
		value, err := contents[m.Path].value(m)
		if err != nil {
			return nil, err
		}
		if other, twice := sources[m.Name]; twice {
			return nil, fmt.Errorf("%s is to be both %s and %s: give them different names", m.Name, other.source(), m.source())
		}
		values[m.Name], sources[m.Name], mapped[m.source()] = value, m, true
	}
	for _, path := range paths {
		c := contents[path]
		if mapped[path] {
			continue
		}
		if c.fields == nil {
			return nil, fmt.Errorf("%s has no fields to name variables by: add --map %s=%s", path, suggest(lastPart(path)), path)
		}
		for _, field := range slices.Sorted(maps.Keys(c.fields)) {
			m := Mapping{strings.ToUpper(field), path, field}
			if mapped[m.source()] {
				continue
			}
			if err := m.check(sources); err != nil {
				return nil, err
			}
			values[m.Name], sources[m.Name] = c.fields[field], m
		}
	}
	return values, nil
}

func (c content) value(m Mapping) (string, error) {
	if m.Field == "" {
		return c.all, nil
	}
	value, ok := c.fields[m.Field]
	if !ok {
		return "", fmt.Errorf("%s has no field %q for %s; there are: %s", m.Path, m.Field, m.Name, strings.Join(slices.Sorted(maps.Keys(c.fields)), ", "))
	}
	return value, nil
}

// check judges a name that was made of a field's.
func (m Mapping) check(taken map[string]Mapping) error {
	other, twice := taken[m.Name]
	longer := suggest(lastPart(m.Path) + "_" + m.Field)
	switch {
	case !nameable.MatchString(m.Name):
		return fmt.Errorf("%s cannot be the name of a variable: add --map '%s=%s'", m.source(), suggest(m.Field), m.source())
	case Steers(m.Name):
		return fmt.Errorf("%s would change how the command runs, by the variable %s: add --map '%s=%s'", m.source(), m.Name, longer, m.source())
	case twice:
		return fmt.Errorf("%s and %s would both be %s: add --map '%s=%s'", other.source(), m.source(), m.Name, longer, m.source())
	}
	return nil
}

func lastPart(path string) string { return path[strings.LastIndex(path, "/")+1:] }

// suggest makes a name that a shell takes.
func suggest(text string) string {
	name := unfit.ReplaceAllString(strings.ToUpper(text), "_")
	if !nameable.MatchString(name) {
		name = "_" + name
	}
	return name
}
