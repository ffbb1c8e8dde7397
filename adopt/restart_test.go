//go:build linux

package adopt

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/tree"
	"github.com/conclave-secrets/conclave/rotator/account"
)

func TestRestartRollsBackOnlyToAWorkingValue(t *testing.T) {
	h := &Host{Service: "web/shop", Environment: "prod", Root: t.TempDir(), Log: t.Logf}
	f := &file{Path: h.Root + "/.env", Checked: true, Delivered: true, Readers: tree.Access{UID: uint32(os.Getuid()), GID: uint32(os.Getgid()), Mode: 0o640}}
	loads := h.Root + "/loads"
	h.journal = journal{Files: []*file{f}, ReadOnly: true, Reload: fmt.Sprintf("cat %s >>%s; ! grep -q bad %[1]s", h.target(f), loads)}
	// A link takes the place of the mount, which needs privileges.
	if err := cmp.Or(makeDir(h.backing(), 0o755), makeDir(h.rendered()+"/..data", 0o755), makeDir(h.Root+"/run/conclave-agent", 0o755), os.Symlink(h.backing(), h.directory())); err != nil {
		t.Fatal(err)
	}
	a := &applied{Current: fileSet{f.output(): []byte("one ")}}
	for _, step := range []struct {
		name, value, loaded, published string
		turn                           turn
		killed, fails                  bool
	}{
		{name: "unchanged", value: "one", published: "one"},
		{name: "no turn", value: "two", published: "one", fails: true},
		{name: "changed", value: "two", turn: turn{granted: true}, loaded: "two", published: "two"},
		{name: "bad", value: "bad", turn: turn{granted: true}, loaded: "bad two", published: "two", fails: true},
		{name: "the agent's retry", value: "bad", turn: turn{granted: true}, published: "two", fails: true},
		{name: "withdrawn", value: "two", published: "two"},
		{name: "bad again", value: "bad", turn: turn{granted: true}, loaded: "bad two", published: "two", fails: true},
		{name: "the old value dies", value: "bad", turn: turn{granted: true, urgent: true}, loaded: "bad", published: "bad", fails: true},
		{name: "no bad value returns", value: "bad2", turn: turn{granted: true}, loaded: "bad2", published: "bad2", fails: true},
		{name: "repaired", value: "three", turn: turn{granted: true}, loaded: "three", published: "three"},
		{name: "interrupted", value: "three", turn: turn{granted: true}, killed: true, loaded: "three", published: "three"},
	} {
		if err := cmp.Or(os.RemoveAll(loads), os.WriteFile(h.rendered()+"/..data/"+f.output(), []byte(step.value+" "), 0o600)); err != nil {
			t.Fatal(err)
		}
		step.turn.host, a.Restarting = h, step.killed
		err := h.applyOnce(t.Context(), a, &step.turn)
		loaded, _ := os.ReadFile(loads)
		published, _ := os.ReadFile(h.target(f))
		if (err != nil) != step.fails || strings.TrimSpace(string(loaded)) != step.loaded || string(published) != step.published+" " {
			t.Fatalf("%s: loaded %q and published %q: %v", step.name, loaded, published, err)
		}
	}

	// A further password changes during the check.
	a.Restarting, h.journal.Check = true, fmt.Sprintf("echo four >%s/..data/%s; grep -q four %s", h.rendered(), f.output(), h.target(f))
	if err := h.applyOnce(t.Context(), a, &turn{granted: true, urgent: true}); err != nil {
		t.Error(err)
	}
}

// Between the two passwords of one rotation, a program has one that is dead. Its failure made
// `adopt rotate` advise a rollback of the first.
func TestAFailureBetweenTwoPasswordsIsNoResult(t *testing.T) {
	ctx, h := t.Context(), enrolledHost(t)
	first, second := storeAdopted(t, h, h.app()+"/first"), storeAdopted(t, h, h.app()+"/second")
	f := &file{
		Path: h.Root + "/.env", Checked: true, Delivered: true, Readers: tree.Access{UID: uint32(os.Getuid()), GID: uint32(os.Getgid()), Mode: 0o640},
		Parts: []part{{}, {Secret: first, Field: passwordField}, {}, {Secret: second, Field: passwordField}, {}},
	}
	h.journal.Files, h.journal.ReadOnly, h.journal.Reload = []*file{f}, true, "false"
	must(t, cmp.Or(h.register(ctx), makeDir(h.backing(), 0o755), makeDir(h.rendered()+"/..data", 0o755), makeDir(h.Root+"/run/conclave-agent", 0o755), os.Symlink(h.backing(), h.directory())))
	must(t, h.saveApplied(&applied{Current: fileSet{f.output(): []byte("oldvalue")}}))
	admin := h.Cluster
	rotate := func(at location, password string) {
		_, err := admin.KV(at.Mount).Put(ctx, at.Path, client.Object(map[string]string{passwordField: password}))
		must(t, err)
	}
	// failure delivers a file with which the programs fail, and returns what a rotation then
	// reports.
	failure := func(delivered string) string {
		if delivered != "" {
			must(t, os.WriteFile(h.rendered()+"/..data/"+f.output(), []byte(delivered), 0o600))
			must(t, h.saveApplied(&applied{Current: h.applied().Current, Reloads: 1})) // they already fail
			server := *h
			server.Wait = 2 * time.Second
			if server.ApplyFiles(ctx) == nil {
				t.Fatal("the programs have not failed")
			}
		}
		all, err := h.readAll(ctx, []location{first, second})
		must(t, err)
		all[first].account = new(account.Account)
		return all[first].failedRestart([]*secret{all[first], all[second]})
	}
	if failure("valuevalue") == "" {
		t.Error("a failure with the current passwords is not reported")
	}
	if rotate(second, "new"); failure("") != "" {
		t.Error("a failure from before the second password counts")
	}
	if rotate(second, "newer"); failure("valuenew") != "" {
		t.Error("a failure counts although the second password was on its way")
	}
}
