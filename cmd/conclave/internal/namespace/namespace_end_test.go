package namespace

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/spf13/cobra"
)

// A namespace whose leases are being taken back is waited for, and what was not waited for is
// listed.
func TestEndOfNamespaceIsAwaited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var said bytes.Buffer
		c := new(cobra.Command)
		c.SetContext(t.Context())
		c.SetErr(&said)
		answers := []string{
			`{"ending": {"state": "deleting", "namespace_id": "abc", "left": 2}}`,
			`{"ending": {"state": "deleting", "namespace_id": "abc", "left": 1}}`,
			`{"statement": "c2lnbmVk", "ending": {"state": "deleted", "namespace_id": "abc", "left": 1, "accounts": [{"namespace": "api", "mount": "db", "subject": "v-app"}]}}`,
		}
		v, asked := new(endView), 0
		output, err := v.await(c, []byte(answers[0]), func() ([]byte, error) {
			if v.ID != "abc" {
				t.Errorf("the call again is for the namespace %q", v.ID)
			}
			asked++
			return []byte(answers[asked]), nil
		})
		if err != nil || string(output) != answers[2] {
			t.Errorf("the last answer is %s, %v", output, err)
		}
		if strings.Count(said.String(), "\n") != 1 || !strings.Contains(said.String(), "once its leases are revoked") {
			t.Errorf("meanwhile it says %q", said.String())
		}
		if text := v.remains().String(); !strings.Contains(text, "v-app") || !strings.Contains(text, "api/db") {
			t.Errorf("what remains is shown as %q", text)
		}
	})
}
