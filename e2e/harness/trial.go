//go:build linux

package harness

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// trialLines register the packages of testdata/trial: the engines ledger and loan, whose targets
// are HTTP servers of the tests, and the domain bulk, which makes many records in one request. Each
// line is inserted after the first line of its file that ends with the given text.
var trialLines = []struct{ file, after, line string }{
	{"server/node.go", "import (", `"` + module + `/engine/ledger"; "` + module + `/engine/loan"`},
	{"server/node.go", "kv1.Engine(),", "ledger.Engine(), loan.Engine(),"},
	{"lifecycle/lifecycle.go", "import (", `"` + module + `/core/bulk"`},
	{"lifecycle/lifecycle.go", "[]domain.Domain{", "bulk.New(),"},
}

const module = "github.com/conclave-secrets/conclave"

// addTrials lays testdata/trial over the sources, with edited copies of the files that list them.
func addTrials(dir string, replace map[string]string) error {
	trial := filepath.Join(Root(), "e2e", "harness", "testdata", "trial")
	err := filepath.WalkDir(trial, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			replace[Root()+strings.TrimPrefix(path, trial)] = path
		}
		return err
	})
	if err != nil {
		return err
	}
	for _, l := range trialLines {
		path := filepath.Join(Root(), l.file)
		source, err := os.ReadFile(cmp.Or(replace[path], path))
		if err != nil {
			return err
		}
		text := strings.Replace(string(source), l.after+"\n", l.after+"\n"+l.line+"\n", 1)
		if text == string(source) {
			return fmt.Errorf("%s has no line that ends with %q", l.file, l.after)
		}
		replace[path] = filepath.Join(dir, strings.ReplaceAll(l.file, "/", "-")+".txt")
		if err := os.WriteFile(replace[path], []byte(text), 0o600); err != nil {
			return err
		}
	}
	return nil
}
