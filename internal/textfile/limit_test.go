package textfile

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLimitIsExact(t *testing.T) {
	t.Parallel()
	const limit Limit = 1 << 20
	name := filepath.Join(t.TempDir(), "input")
	for size, accepted := range map[int]bool{0: true, 1 << 20: true, 1<<20 + 1: false} {
		content := make([]byte, size)
		if err := os.WriteFile(name, content, 0o600); err != nil {
			t.Fatal(err)
		}
		fromFile, fileErr := limit.ReadFile(name)
		fromStream, streamErr := limit.ReadAll(bytes.NewReader(content), name)
		if accepted && (!bytes.Equal(fromFile, content) || !bytes.Equal(fromStream, content)) {
			t.Errorf("%d bytes were read as %d and %d", size, len(fromFile), len(fromStream))
		}
		if (fileErr == nil) != accepted || (streamErr == nil) != accepted {
			t.Errorf("%d bytes: %v, %v", size, fileErr, streamErr)
		}
	}
}

func TestWordsHaveALimit(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("a", 10_000)
	words := NewWords(strings.NewReader(long + "\n" + strings.Repeat("b", int(MaxValue)+1)))
	if line, err := words.Next(); string(line) != long {
		t.Errorf("%d bytes: %v", len(line), err)
	}
	if _, err := words.Next(); err == nil || !strings.Contains(err.Error(), "16 MiB") {
		t.Error(err)
	}
}
