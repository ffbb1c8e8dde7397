//go:build linux

package adopt

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
)

func TestFailedValueStaysAwayFromThePrograms(t *testing.T) {
	ctx, config := t.Context(), clienttest.Start(t, 1).Config
	h := &Host{Service: "web/shop", Environment: "prod", Root: t.TempDir(), Log: t.Logf, Cluster: clienttest.Connect(t, config), Wait: time.Minute}
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	at, identity := location{"secret", h.app() + "/key"}, "sys/apps/"+h.app()+"/identities/other"
	must(h.Cluster.Call(ctx, "write", "sys/services/web/shop", nil))
	must(h.Cluster.Call(ctx, "write", identity, map[string]string{"identity": "cert"}))
	store := func(value, advice string, custom map[string]string) {
		t.Helper()
		must(h.Cluster.KV(at.Mount).Put(ctx, at.Path, client.Object(map[string]string{passwordField: value}), client.SetCustom(custom)))
		s, err := h.read(ctx, at)
		must(nil, err)
		r := new(Report)
		if h.advise(ctx, r, s); !strings.Contains(strings.Join(r.Remaining, ""), advice) {
			t.Errorf("the advice for version %d is %q, want %q", s.version, r.Remaining, advice)
		}
	}
	store("one", "is exposed", map[string]string{fieldKey: passwordField, exposedKey: "1"})
	store("two", "revoke the old value", map[string]string{replacedKey: "1"})
	store("one", "earlier value again", map[string]string{replacedKey: "1"})
	store("bad", "keep the old value valid", map[string]string{serverPrefix + "1": `{"host":"web2"}`})

	f := &file{Path: h.Root + "/key", Parts: []part{{}, {Secret: at, Field: passwordField}, {}}}
	h.journal = journal{Files: []*file{f}, ReadOnly: true}
	must(nil, h.saveApplied(&applied{Current: fileSet{f.output(): []byte("one")}, Result: errWithheld.Error()}))
	must(nil, makeDir(h.rendered()+"/..data", 0o700))
	must(nil, os.WriteFile(h.rendered()+"/..data/"+f.output(), []byte("bad"), 0o600))
	for _, force := range []bool{false, true} {
		if contents, err := h.current(ctx, h.journal.Files, force, new(Report)); (string(contents[f]) == "bad") != force {
			t.Errorf("with force %t, an undo writes %q: %v", force, contents[f], err)
		}
	}

	var token struct{ Credential string }
	must(nil, h.call(ctx, "write", identity+"/credential", &token))
	must(nil, makeDir(filepath.Dir(h.IdentityFile()), 0o700))
	must(client.Enroll(ctx, token.Credential, client.Config{Context: h.IdentityFile(), Addresses: config.Addresses}))
	denied := &turn{host: h}
	defer denied.close()
	if err := denied.take(ctx); !errors.Is(err, client.ErrDenied) || denied.granted {
		t.Errorf("a denied turn allows a restart: %v", err)
	}
}

// A client that only reads keeps an old password valid for the whole grace period.
func TestAServersCommandDelaysNoRotation(t *testing.T) {
	h := enrolledHost(t)
	admin, at := h.Cluster, storeAdopted(t, h, h.app()+"/key")
	own, err := h.ownClient()
	must(t, err)
	defer own.Close()
	h.Cluster, h.AsServer = own, true
	_, err = h.read(t.Context(), at)
	must(t, err)
	if r, err := admin.KV(at.Mount).Readers(t.Context(), at.Path); err != nil || len(r.Stopped) != 1 {
		t.Errorf("the command has not signed off: %+v, %v", r, err)
	}
}
