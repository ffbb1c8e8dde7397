package follower

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// A version that a key creates itself encrypts only once the follower has it. Version numbers go on
// after a planned failover, and skip ahead after a forced one.
func TestTransitKeysSurviveAFailover(t *testing.T) {
	a, b, l := paired(t)
	encrypt := func(s local) string {
		return s.must("write", "transit/encrypt/k", fields{"plaintext": "dGV4dA=="}).text("ciphertext")
	}
	version := func(s local, field string) float64 {
		n, _ := s.must("read", "transit/keys/k", nil)[field].(float64)
		return n
	}
	a.must("write", "sys/mounts/transit", fields{"type": "transit"})
	a.must("write", "transit/config/keys", fields{"max_encryptions": 1000})
	first := encrypt(a)
	b.catchesUp()
	l.cut(false)
	batch := make([]fields, 500)
	for i := range batch {
		batch[i] = fields{"plaintext": ""}
	}
	a.must("write", "transit/encrypt/k", fields{"batch_input": batch})
	a.must("read", "transit/keys/k/usage", nil)
	if sealed := encrypt(a); version(a, "pending_version") != 2 || !strings.HasPrefix(sealed, "vault:v1:") {
		t.Fatalf("while the link is cut, the pending version is %v and the ciphertext %s", version(a, "pending_version"), sealed)
	}
	l.heal()
	testwait.Eventually(t, func() error {
		if version(a, "latest_version") != 2 {
			return errors.New("version 2 is still pending")
		}
		return nil
	})
	second := encrypt(a)
	b.catchesUp()
	b.promote(false)
	a.becomes("follower")
	if b.must("write", "transit/keys/k/rotate", nil); version(b, "latest_version") != 3 {
		t.Errorf("after a planned failover, the next version is %v", version(b, "latest_version"))
	}
	a.catchesUp()
	l.cut(false)
	b.must("write", "transit/keys/k/rotate", nil)
	lost := encrypt(b)
	a.promote(true)
	if a.must("write", "transit/keys/k/rotate", nil); version(a, "latest_version") < 1000 {
		t.Errorf("after a forced failover, the next version is %v", version(a, "latest_version"))
	}
	for _, sealed := range []string{first, second} {
		if out := a.must("write", "transit/decrypt/k", fields{"ciphertext": sealed}); fmt.Sprint(out["plaintext"]) != "dGV4dA==" {
			t.Errorf("the plaintext of %s is %v", sealed, out)
		}
	}
	a.refuses("a forced failover lost it", "write", "transit/decrypt/k", fields{"ciphertext": lost})
}
