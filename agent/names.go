package agent

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/dotenv"
)

// Mapping names a value: a field of what a path holds, or all of it if Field is empty.
type Mapping struct{ Name, Path, Field string }

// ParseMapping reads NAME=PATH#FIELD, or NAME=PATH.
func ParseMapping(text string) (Mapping, error) {
	name, from, _ := strings.Cut(text, "=")
	path, field, _ := strings.Cut(from, "#")
	path = strings.Trim(path, "/")
	if !dotenv.IsName(name) || path == "" {
		return Mapping{}, fmt.Errorf("invalid mapping %q: use NAME=PATH#FIELD, such as DB_PASSWORD=secret/app#password", text)
	}
	return Mapping{name, path, field}, nil
}

// Steers reports whether a variable changes how programs run, as PATH and LD_PRELOAD do.
func Steers(name string) bool { return dotenv.Steers(name) }

// variables returns the variables of Run. Paths has those that are files.
func (o *Options) variables(contents map[string]content, paths map[string]string) (map[string]string, error) {
	r := dotenv.Request{
		Paths: o.Paths, Prefix: o.Prefix, KeepCase: o.KeepCase, Sources: map[string]dotenv.Source{},
		IsFile: func(name string) bool { return o.Files != "" || paths[name] != "" },
	}
	for _, m := range o.Mappings {
		r.Mappings = append(r.Mappings, dotenv.Mapping(m))
	}
	for path, c := range contents {
		r.Sources[path] = c.source()
	}
	return dotenv.Build(r)
}

func (c content) source() dotenv.Source { return dotenv.Source{Fields: c.fields, Whole: c.all} }

// warnOfSteering names the variables that can load code, unless a mapping asks for them.
func (o *Options) warnOfSteering(values map[string]string) {
	seen := map[string]bool{}
	for _, m := range o.Mappings {
		seen[strings.ToUpper(m.Name)] = true
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if name = strings.ToUpper(name); dotenv.LoadsCode(name) && !seen[name] && o.Log != nil {
			seen[name] = true
			o.Log("a field sets %s, so anyone who can write its secret can change how %s runs: rename the field, or add %s if that is intended",
				name, o.Program, dotenv.MapFlag(runtime.GOOS, name, "PATH#FIELD"))
		}
	}
}
