package sync

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestSecretFileHasOneLine(t *testing.T) {
	for text, want := range map[string]string{"\ufeffkey\r\n": "key", "": "", "Access key ID,Secret access key\r\nid,key\r\n": ""} {
		c, file := new(cobra.Command), filepath.Join(t.TempDir(), "key")
		s := addSettings(c)
		flags := []string{"--path=secret", "--env=prod", "--store=aws", "--secret-file", file}
		if err := cmp.Or(os.WriteFile(file, []byte(text), 0o600), c.ParseFlags(flags)); err != nil {
			t.Fatal(err)
		}
		got, err := s.read(c)
		if namesFile := err != nil && strings.Contains(err.Error(), file); got.Destination.Secret != want || namesFile != (want == "") {
			t.Errorf("%q: got %q, %v", text, got.Destination.Secret, err)
		}
	}
}
