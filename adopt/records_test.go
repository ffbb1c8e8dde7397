//go:build linux

package adopt

import (
	"errors"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// enrolledHost has a person's login, and the identity of an adopted server.
func enrolledHost(t *testing.T) *Host {
	config := clienttest.Start(t, 1).Config
	h := &Host{
		Service: "web/shop", Environment: "prod", Root: t.TempDir(), name: "web1",
		Log: t.Logf, Cluster: clienttest.Connect(t, config), Addresses: config.Addresses, Wait: time.Minute,
	}
	_, err := h.Cluster.Call(t.Context(), "write", "sys/services/web/shop", nil)
	must(t, err)
	must(t, h.enroll(t.Context()))
	must(t, makeDir(h.Root+"/var/lib/conclave-adopt", 0o700))
	return h
}

func storeAdopted(t *testing.T, h *Host, path string, entries ...string) location {
	custom := map[string]string{fieldKey: passwordField}
	for _, serial := range entries {
		custom[serverPrefix+serial] = `{"host": "web1", "blocker": "outdated"}`
	}
	_, err := h.Cluster.KV("secret").Put(t.Context(), path, client.Object(map[string]string{passwordField: "value"}), client.SetCustom(custom))
	must(t, err)
	return location{"secret", path}
}

// A denial was taken for a cluster without records, so a rotation ignored the other servers.
func TestADeniedListOfServersIsAnError(t *testing.T) {
	h := enrolledHost(t)
	s, err := h.read(t.Context(), storeAdopted(t, h, "web/blog/prod/key"))
	must(t, err)
	h.Cluster, err = h.ownClient()
	must(t, err)
	defer h.Cluster.Close()
	if err := h.readRecords(t.Context(), s); !errors.Is(err, client.ErrDenied) {
		t.Errorf("got %v", err)
	}
}

func TestRecordsReplaceTheEntriesOfEarlierReleases(t *testing.T) {
	h := enrolledHost(t)
	j := &h.journal
	j.Former = []string{"1"}
	used, dropped := storeAdopted(t, h, h.app()+"/used", j.Serial, "1"), storeAdopted(t, h, h.app()+"/dropped", j.Serial)
	unreadable := storeAdopted(t, h, "web/blog/prod/key")
	j.Registered = []location{dropped}
	j.Files = []*file{{Path: h.Root + "/key", Checked: true, Holds: []location{unreadable}, Parts: []part{{}, {Secret: used, Field: passwordField}, {}}}}
	must(t, h.register(t.Context()))
	for at, want := range map[location]struct {
		servers   int
		isBlocked bool
	}{used: {1, false}, dropped: {0, false}, unreadable: {1, true}} {
		s, err := h.read(t.Context(), at)
		must(t, err)
		all := s.servers()
		if len(all) != want.servers || len(s.records) != want.servers {
			t.Fatalf("%s has the servers %v, and %d records", at, all, len(s.records))
		}
		for _, x := range all {
			if (x.Blocker != "") != want.isBlocked {
				t.Errorf("%s has the blocker %q", at, x.Blocker)
			}
		}
	}
}
