package vaultimport

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/importer/vaultsnapshot"
)

// checkSnapshot verifies, before any write, that the snapshot has the source's present mounts and
// keys.
func (i *importer) checkSnapshot(ctx context.Context) error {
	if id := i.Snapshot.contents.ClusterID; id != i.sourceID {
		return fmt.Errorf("the snapshot does not match --url: it belongs to the Vault cluster %.64q, and %s is the cluster %.64q; save a snapshot of that server, or correct the address",
			id, i.from.origin(), i.sourceID)
	}
	i.snapshotTime = i.Snapshot.saved.Unix()
	i.addSnapshotForms()
	for _, table := range [][2]string{{"sys/mounts", ""}, {"sys/auth", "auth/"}} {
		mounts, err := i.allFields(ctx, table[0])
		if err != nil && !errors.Is(err, errForbidden) {
			return err
		}
		for _, name := range slices.Sorted(maps.Keys(mounts)) {
			path := table[1] + strings.TrimSuffix(name, "/")
			if !i.inScope(path) {
				continue
			}
			m := i.Snapshot.contents.Mounts[path]
			if m == nil || fieldOf(mounts[name], "uuid") != string(asJSON(m.UUID)) {
				return changedSinceSnapshot(path)
			}
			if err := i.checkKeys(ctx, m); errors.Is(err, errForbidden) {
				return fmt.Errorf("the keys of %s cannot be compared with the snapshot: grant the source token read and list on %[1]s/*", path)
			} else if err != nil {
				return err
			}
		}
	}
	return nil
}

func changedSinceSnapshot(path string) error {
	return fmt.Errorf("the snapshot does not match --url: %q has changed since the snapshot was saved; save a new snapshot", path)
}

func (i *importer) checkKeys(ctx context.Context, m *vaultsnapshot.Mount) error {
	switch m.Type {
	case "pki":
		ids, err := i.from.list(ctx, m.Path+"/issuers")
		if slices.Sort(ids); err == nil && !slices.Equal(ids, m.Issuers) {
			return changedSinceSnapshot(m.Path + "/issuers")
		}
		return err
	case "ssh":
		path := m.Path + "/config/ca"
		live, err := i.from.read(ctx, path, "") // a mount without a CA responds with status 400
		if !errors.Is(err, errForbidden) && ctx.Err() == nil && (live == nil) != (m.Keys[path] == nil) {
			return changedSinceSnapshot(path)
		}
	case "transit", "totp":
		names, err := i.from.list(ctx, m.Path+"/keys")
		if err != nil {
			return err
		}
		for _, name := range names {
			if path := m.Path + "/keys/" + name; m.Keys[path] == nil && name != "import/" {
				return changedSinceSnapshot(path)
			}
		}
	}
	return inParallel(ctx, slices.Sorted(maps.Keys(m.Keys)), func(ctx context.Context, path string) error {
		live, err := i.allFields(ctx, path)
		if err == nil && !shows(live, m.Keys[path]) {
			return changedSinceSnapshot(path)
		}
		return err
	})
}

// shows reports whether a server's description fits a key.
func shows(live object, key *vaultsnapshot.Key) bool {
	for name, want := range key.Shown {
		if !same(live[name], asJSON(want)) {
			return false
		}
	}
	// A transit key lists the creation time of each version: alone, or with its public key.
	var versions object
	if json.Unmarshal(live["keys"], &versions) != nil {
		return true
	}
	latest := versions[string(live["latest_version"])]
	var pair struct {
		Created time.Time `json:"creation_time"`
	}
	if json.Unmarshal(latest, &pair) == nil {
		return pair.Created.Unix() == key.Created
	}
	return same(latest, asJSON(key.Created))
}
