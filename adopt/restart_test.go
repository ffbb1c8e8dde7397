//go:build linux

package adopt

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/tree"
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
