//go:build linux

package agent

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

// What a program has counts, and not what its agent has read for it.
func TestProgramsConfirmWhatTheyHave(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Connect(t, clienttest.Start(t, 1).Config)
	kv := cluster.KV("secret")
	put := func(user string) {
		t.Helper()
		if _, err := kv.Put(t.Context(), "app", client.Object(map[string]string{"user": user})); err != nil {
			t.Fatal(err)
		}
	}
	put("a")
	confirmed := func(version uint32) func() error {
		return func() error {
			r, err := kv.Readers(t.Context(), "app")
			if err == nil && (len(r.Readers) != 1 || !r.Readers[0].Confirms || r.Readers[0].Version != version || r.Current != version) {
				err = fmt.Errorf("version %d is not confirmed: %+v", version, r)
			}
			return err
		}
	}
	end, ended := filepath.Join(t.TempDir(), "end"), make(chan error)
	go func() {
		code, err := Run(t.Context(), cluster, Options{
			Paths: []string{"secret/app"}, Program: "sh", Args: []string{"-c", `until test -e "$END"; do sleep 0.1; done`},
			Environment: append(os.Environ(), "END="+end), Grace: time.Second, Ready: func() {}, Log: t.Logf,
		})
		if err == nil && code != 0 {
			err = fmt.Errorf("the program ends with %d", code)
		}
		ended <- err
	}()
	testwait.Eventually(t, confirmed(1))
	put("b")
	testwait.Eventually(t, confirmed(2))
	if err := os.WriteFile(end, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if r, err := kv.Readers(t.Context(), "app"); err != nil || len(r.Readers) > 0 {
		t.Errorf("the program has not signed off: %+v, %v", r, err)
	}
}
