package lint

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Go code in the documents is a part of a test that runs, so it cannot rot.
func TestCodeInDocumentsRuns(t *testing.T) {
	example, err := os.ReadFile(filepath.Join(root(t), "client/clienttest/example_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	documents, err := filepath.Glob(filepath.Join(root(t), "docs/*/*.md"))
	if err != nil || len(documents) == 0 {
		t.Fatalf("no documents: %v", err)
	}
	for _, path := range documents {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for i, block := range strings.Split(string(text), "```go\n")[1:] {
			code, _, _ := strings.Cut(block, "```")
			for part := range strings.SplitSeq(strings.TrimSpace(code), "\n\n") {
				if !strings.Contains(string(example), part) {
					t.Errorf("%s: block %d is not in clienttest/example_test.go:\n%s", filepath.Base(path), i+1, part)
				}
			}
		}
	}
}
