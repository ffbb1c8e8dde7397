package dotenv

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
)

// Request selects the variables of a program.
type Request struct {
	// Paths are those whose fields all become variables. Those of Mappings need not be among them.
	Paths    []string
	Mappings []Mapping
	// Prefix is prepended to the names of the fields of Paths. For KeepCase, see Names.
	Prefix   string
	KeepCase bool
	// Sources has the contents of all those paths.
	Sources map[string]Source
	// IsFile reports whether the program gets a variable's value in a file, which has no limits.
	IsFile func(variable string) bool
}

// Mapping names a value: a field of what a path holds, or all of it if Field is empty.
type Mapping struct{ Name, Path, Field string }

// Source is what a path holds. Fields is nil if that is not an object.
type Source struct {
	Fields map[string]string
	Whole  string
}

// FieldError is a problem that one field causes. Its message has no value.
type FieldError struct {
	Field string
	error
}

// maxVariable is the most that Linux accepts for a variable with its name.
const maxVariable = 128 << 10

// Build returns the variables that "conclave run" gives a program, or why the program cannot start.
// Everything that predicts that result must call it too.
func Build(o Request) (map[string]string, error) {
	values, err := o.name()
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		switch value := values[name]; {
		case o.IsFile(name):
		case len(name)+len(value)+2 > maxVariable:
			return nil, o.blame(name, "%s is too long for an environment variable, which can have 128 KiB: make it a file (see --file in 'conclave env set --help'), or run with --files")
		case strings.Contains(value, "\x00"):
			return nil, o.blame(name, "%s contains a NUL character (a zero byte), which no environment variable can hold: encode the value, or run with --files")
		}
	}
	return values, nil
}

// maxEnvironment is the most that Linux accepts for all arguments and variables, with the default
// stack limit of 8 MiB.
const maxEnvironment = 2 << 20

// CheckTotal fails if variables are too large together. Build does not, because a program can have
// a higher limit.
func CheckTotal(values map[string]string) error {
	const overhead = len("=\x00") + 8 // and a pointer
	total := 0
	for name, value := range values {
		total += len(name) + len(value) + overhead
	}
	if total > maxEnvironment {
		return fmt.Errorf("the variables have %d KiB in total, and Linux accepts 2 MiB by default: make the largest a file (see --file in 'conclave env set --help'), or run with --files", total>>10)
	}
	return nil
}

// blame returns an error about a variable, with its field if a path exports it.
func (o *Request) blame(variable, format string) error {
	err := fmt.Errorf(format, variable)
	for _, path := range o.Paths {
		fields := o.Sources[path].Fields
		for _, field := range slices.Sorted(maps.Keys(fields)) {
			if slices.Contains(Names(fields, field, o.KeepCase), strings.TrimPrefix(variable, o.Prefix)) {
				return &FieldError{field, err}
			}
		}
	}
	return err
}

// name names all values: mapped ones as the mapping says, and the other fields of the paths by
// their own names.
func (o *Request) name() (map[string]string, error) {
	values, sources := map[string]string{}, map[string]Mapping{}
	mapped := map[string]bool{}
	for _, m := range o.Mappings {
		value, err := o.Sources[m.Path].Value(m)
		if err != nil {
			return nil, err
		}
		if other, twice := sources[m.Name]; twice {
			return nil, fmt.Errorf("%s is mapped to both %s and %s: use different names", m.Name, other.source(), m.source())
		}
		values[m.Name], sources[m.Name], mapped[m.source()] = value, m, true
	}
	asWritten := map[string]string{}
	for _, path := range o.Paths {
		c := o.Sources[path]
		if mapped[path] {
			continue
		}
		if c.Fields == nil {
			return nil, fmt.Errorf("%s has no fields to use as variables: add --map %s=%s", path, suggest(lastPart(path)), path)
		}
		for _, field := range slices.Sorted(maps.Keys(c.Fields)) {
			names, value := Names(c.Fields, field, o.KeepCase), c.Fields[field]
			m := Mapping{o.Prefix + names[0], path, field}
			if mapped[m.source()] {
				continue
			}
			if err := m.check(); err != nil {
				return nil, &FieldError{field, err}
			}
			key := m.Name
			if runtime.GOOS == "windows" { // names are case-insensitive there
				key = strings.ToUpper(key)
			}
			// The output of `kv get -o env` has both spellings of a name, and may have been
			// imported.
			if other, twice := sources[key]; twice && (other.Path != path || values[other.Name] != value) {
				return nil, &FieldError{field, m.collision(other)}
			}
			values[m.Name], sources[key] = value, m
			for _, name := range names[1:] {
				asWritten[o.Prefix+name] = value
			}
		}
	}
	maps.Copy(asWritten, values) // a mapping takes precedence
	return asWritten, nil
}

// Value returns the part of a source that a mapping names.
func (s Source) Value(m Mapping) (string, error) {
	if m.Field == "" {
		return s.Whole, nil
	}
	value, ok := s.Fields[m.Field]
	if !ok {
		return "", fmt.Errorf("%s has no field %q for %s; its fields are: %s", m.Path, m.Field, m.Name, strings.Join(slices.Sorted(maps.Keys(s.Fields)), ", "))
	}
	return value, nil
}
