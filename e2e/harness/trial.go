//go:build linux

package harness

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// replaceByTrial lays the folder of a trial over the sources, and copies of the files that get a
// line.
func replaceByTrial(b Build, dir string, replace map[string]string) error {
	err := filepath.WalkDir(b.Trial, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		inside, err := filepath.Rel(b.Trial, path)
		replace[filepath.Join(Root(), inside)] = path
		return err
	})
	if err != nil {
		return err
	}
	for at, line := range b.Lines {
		name, before, _ := strings.Cut(at, ": ")
		path := filepath.Join(Root(), name)
		from := path
		if replace[path] != "" {
			from = replace[path]
		}
		source, err := os.ReadFile(from)
		if err != nil {
			return err
		}
		text := strings.Replace(string(source), before+"\n", before+"\n"+line+"\n", 1)
		if text == string(source) {
			return fmt.Errorf("%s has no line that ends with %q", name, before)
		}
		replace[path] = filepath.Join(dir, strings.ReplaceAll(name, "/", "-")+".txt")
		if err := os.WriteFile(replace[path], []byte(text), 0o600); err != nil {
			return err
		}
	}
	return nil
}

// Lenders is a build with an engine that lends things, and calls that make many records at once.
func Lenders(clock bool) Build {
	const module = "\t\"github.com/conclave-secrets/conclave/"
	return Build{Clock: clock, Trial: filepath.Join(Root(), "e2e/leases/testdata/trial"), Lines: map[string]string{
		"server/node.go: import (":                   module + "engine/loan\"",
		"server/node.go: kv1.Engine(),":              "\tloan.Engine(),",
		"core/core.go: import (":                     module + "core/bulk\"",
		"core/core.go: c.domains = []domain.Domain{": "\t\tbulk.New(),",
	}}
}
