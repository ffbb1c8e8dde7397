//go:build accept && linux

package transit

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/canary"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// nonceLimit is the lowest that a mount accepts.
const nonceLimit = 1000

// workload encrypts on every node, and keeps what was acknowledged.
type workload struct {
	mu       sync.Mutex
	sealed   []string
	versions map[string]int
}

func (w *workload) run(ctx context.Context, key *client.TransitKey, plaintext []byte, options ...client.TransitOption) {
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, 10*time.Second)
		sealed, err := key.Encrypt(attempt, plaintext, options...)
		if cancel(); err == nil {
			w.mu.Lock()
			w.sealed = append(w.sealed, sealed)
			w.versions[strings.Split(sealed, ":")[1]]++
			w.mu.Unlock()
		}
	}
}

// awaitRotation returns once another version encrypts.
func (w *workload) awaitRotation(t *testing.T) {
	count := func() int {
		w.mu.Lock()
		defer w.mu.Unlock()
		return len(w.versions)
	}
	before := max(count(), 1)
	testwait.Within(t, 5*time.Minute, func() error {
		if count() == before {
			return errors.New("the key has not rotated itself")
		}
		return nil
	})
}

// The key rotates itself because of a low limit, while leaders are killed and an old snapshot is
// restored.
func TestCiphertextsSurviveFailures(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Profile: harness.Production})
	plaintext, derivation, old := []byte(rand.Text()), rand.Text(), filepath.Join(t.TempDir(), "old.archive")
	options := []client.TransitOption{client.WithKeyContext([]byte(derivation))}
	mountTransit(t, c.GRPC(), "transit")
	c.Run("", "write", "transit/config/keys", fmt.Sprint("max_encryptions=", nonceLimit))
	c.Run("", "transit", "create", "k", "--derived", "--exportable")
	c.Run("", "operator", "snapshot", "save", old)

	w := &workload{versions: map[string]int{}}
	ctx, stop := context.WithCancel(t.Context())
	var workers sync.WaitGroup
	defer workers.Wait()
	defer stop()
	var keys []*client.TransitKey
	for _, n := range c.Nodes {
		key := c.Client(n).TransitKey("", "k")
		keys = append(keys, key)
		workers.Go(func() { w.run(ctx, key, plaintext, options...) })
	}
	for range testsize.Rounds(6, 1) {
		w.awaitRotation(t)
		leader := c.Leader()
		leader.Kill()
		w.awaitRotation(t)
		leader.Start()
		c.AwaitReady()
		c.Run("", "transit", "rotate", "k")
		c.Run("", "operator", "snapshot", "restore", old, "--yes", "--allow-incomplete")
	}
	w.awaitRotation(t)
	stop()
	workers.Wait()
	for version, count := range w.versions {
		if count >= nonceLimit {
			t.Errorf("%s has encrypted %d times", version, count)
		}
	}
	for i, sealed := range w.sealed {
		if opened, err := keys[i%len(keys)].Decrypt(t.Context(), sealed, options...); err != nil || !bytes.Equal(opened, plaintext) {
			t.Fatalf("%s does not decrypt: %v", sealed, err)
		}
	}

	material := strings.TrimSpace(c.Run("", "read", "transit/export/encryption-key/k/1", "--field", "keys"))
	material = material[strings.LastIndex(material[:len(material)-4], `"`)+1:][:43]
	var errorTexts []string
	barred := func(sealed, want string) {
		c.Run("", "operator", "snapshot", "restore", old, "--yes", "--allow-incomplete")
		for i, key := range keys {
			_, err := key.Decrypt(client.WithStale(t.Context(), 5*time.Second), sealed, options...)
			if errorTexts = append(errorTexts, fmt.Sprint(err)); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("node %d: got %v, want %q", i+1, err, want)
			}
		}
	}
	c.Run("", "transit", "retire", "k", "--yes")
	barred(w.sealed[0], "too old")
	c.Run("", "transit", "disable", "k")
	barred(w.sealed[len(w.sealed)-1], "disabled")

	for _, n := range c.Nodes {
		n.Stop()
	}
	raw, err := base64.RawStdEncoding.DecodeString(material)
	if err != nil {
		t.Fatal(err)
	}
	scanner := canary.New(string(plaintext), derivation, string(raw))
	hits, err := scanner.Dir(c.Dir, func(string) bool { return false })
	if hits = append(hits, scanner.Text("errors", strings.Join(errorTexts, "\n"))...); err != nil || len(hits) > 0 {
		t.Errorf("canaries in the open: %v, %v", hits, err)
	}
	harness.Report(t, "all decrypt; no version reaches 1,000", "%d acknowledged ciphertexts under %d versions", len(w.sealed), len(w.versions))
}
