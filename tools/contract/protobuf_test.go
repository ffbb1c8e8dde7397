package contract

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestProtobufAPI(t *testing.T) {
	t.Parallel()
	renamed, misread := protobufChanges(t, filepath.Join(releasedSource(t, "api"), "api"), filepath.Join(repository, "api"))
	requireSteps(t, renamed)
	for _, c := range misread {
		t.Errorf("%s\n\tStored records and nodes of the release depend on this, so no upgrade step allows it.", c.description)
	}
}

func TestProtobufChangesAreFound(t *testing.T) {
	t.Parallel()
	testsize.Heavy(t)
	module := func(declarations string) string {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "a.proto"), []byte(`syntax = "proto3"; package a;`+declarations), 0o600); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	renamed, misread := protobufChanges(t,
		module(`message A { string kept = 1; string freed = 2; string old = 3; } message B {}`),
		module(`message A { string kept = 1; reserved 3; }`))
	if got, want := slices.Sorted(slices.Values(namesOf(renamed))), []string{"A.freed", "A.old", "B"}; !slices.Equal(got, want) {
		t.Errorf("the changed names are %v, want %v", got, want)
	}
	if got := namesOf(misread); !slices.Equal(got, []string{"A.freed"}) {
		t.Errorf("the changes of the encoding are %v", got)
	}
}

// protobufChanges returns the changes that break generated code, and those that break the encoding.
// Only nodes use the package peer, so its names are free.
func protobufChanges(t *testing.T, released, today string) (renamed, misread []change) {
	return bufBreaking(t, released, today, `{"use": ["FILE"], "ignore": ["peer"]}`), bufBreaking(t, released, today, `{"use": ["WIRE"]}`)
}

var (
	bufMember = regexp.MustCompile(`with name "(\w+)" on (?:message|enum) "([\w.]+)"`)
	bufName   = regexp.MustCompile(`"([A-Za-z][^"]*)"`)
)

func bufBreaking(t *testing.T, released, today, rules string) (changes []change) {
	var stderr strings.Builder
	words := strings.Fields(cmp.Or(os.Getenv("BUF"), "buf"))
	buf := exec.Command(words[0], append(words[1:], "breaking", "--against", released, "--error-format", "json",
		"--config", `{"version": "v2", "breaking": `+rules+`}`)...)
	buf.Dir, buf.Stderr = today, &stderr
	out, err := buf.Output()
	if errors.Is(err, exec.ErrNotFound) {
		t.Skip("needs buf, or make contract")
	}
	if err != nil && len(out) == 0 {
		t.Fatalf("%s: %v\n%s", buf, err, &stderr)
	}
	for findings := json.NewDecoder(bytes.NewReader(out)); findings.More(); {
		var finding struct{ Path, Message string }
		if err := findings.Decode(&finding); err != nil {
			t.Fatal(err)
		}
		c := change{name: finding.Path, description: finding.Path + ": " + finding.Message}
		if m := bufMember.FindStringSubmatch(finding.Message); m != nil {
			c.name = m[2] + "." + m[1]
		} else if m := bufName.FindStringSubmatch(finding.Message); m != nil {
			c.name = m[1]
		}
		changes = append(changes, c)
	}
	return changes
}
