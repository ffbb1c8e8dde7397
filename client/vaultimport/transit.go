package vaultimport

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/transit"
	"github.com/conclave-secrets/conclave/internal/advice"
)

var transitEngine = lazily(transit.Engine)

// transitKey is what reading a key returns.
type transitKey struct {
	Type                 string `json:"type"`
	Exportable           bool   `json:"exportable"`
	AllowPlaintextBackup bool   `json:"allow_plaintext_backup"`
	Latest               uint32 `json:"latest_version"`
	Period               int64  `json:"auto_rotate_period"`
	MinDecryption        uint32 `json:"min_decryption_version"`
}

// transit copies the settings of a transit mount, and the keys that allow a backup. Vault notes the
// time of each backup in the key, which is the only change at the source.
func (i *importer) transit(ctx context.Context, mount string, ours mount) error {
	if err := i.transitSettings(ctx, mount); err != nil || i.Snapshot != nil {
		return err
	}
	options := engine.Options{RequiredMetadata: ours.Required}
	return i.all(ctx, mount+"/keys", atOnce, func(ctx context.Context, name string) error {
		err := i.transitKey(ctx, mount, name, options)
		return cmp.Or(i.reserveKey(ctx, mount+"/keys/"+name), err)
	})
}

// transitSettings copies the settings that differ from their defaults.
func (i *importer) transitSettings(ctx context.Context, mount string) error {
	type settings struct {
		DisableUpsert bool   `json:"disable_upsert,omitempty"`
		Size          uint32 `json:"size,omitempty"`
	}
	for _, path := range []string{mount + "/config/keys", mount + "/cache-config"} {
		data, err := i.from.read(ctx, path, "")
		if err != nil && !i.forbidden(path, err) {
			return err
		}
		var theirs, ours settings
		if json.Unmarshal(data, &theirs) != nil || theirs == (settings{}) && i.ledger.get(path) == nil {
			continue
		}
		_, ok, err := i.find(ctx, path, &ours)
		if ok && err == nil {
			_, err = i.reconcile(ctx, item{
				kind: "settings", path: path, source: theirs, exists: ours != settings{} || ours == theirs, equal: ours == theirs,
				write: i.writing(path, clearing(chosen(asJSON(theirs)), chosen(asJSON(ours)))),
			})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// holdKey pauses the rotation of a key until the cut-over, or reserves its name. Either keeps the
// two servers from creating different versions with one number.
func (i *importer) holdKey(ctx context.Context, request *conclavev1.ImportHoldRequest) error {
	if i.ledger == nil || i.DryRun {
		return nil
	}
	request.Run = i.ledger.run
	return i.ledger.call(ctx, "write", "/hold", request, nil)
}

// reserveKey reserves the name of a key that the cluster does not have.
func (i *importer) reserveKey(ctx context.Context, path string) error {
	ours, err := i.have(ctx, path)
	if refused(err) { // no key can be created with this name
		return nil
	}
	if err != nil || ours != nil {
		return err
	}
	return i.holdKey(ctx, &conclavev1.ImportHoldRequest{ReservedKeys: []string{path}})
}

func (i *importer) removeKey(ctx context.Context, path string) error {
	_, err := i.to.Call(ctx, "write", path+"/config", map[string]bool{"deletion_allowed": true})
	if err == nil {
		_, err = i.to.Call(ctx, "delete", path, nil)
	}
	return err
}

func (i *importer) transitKey(ctx context.Context, mount, name string, options engine.Options) error {
	path := mount + "/keys/" + name
	data, err := i.from.read(ctx, path, "")
	if err != nil || data == nil {
		return err
	}
	var theirs, ours transitKey
	if err := json.Unmarshal(data, &theirs); err != nil {
		return err
	}
	found, ok, err := i.find(ctx, path, &ours)
	switch {
	case !ok || err != nil:
		return err
	case !theirs.Exportable || !theirs.AllowPlaintextBackup:
		i.left(path, "the key cannot be read: import with --snapshot, or set exportable and allow_plaintext_backup in its config at the source, which cannot be undone, and run the import again")
		return nil
	}
	backup, err := i.from.read(ctx, mount+"/backup/"+name, "")
	if err != nil || backup == nil {
		return err
	}
	var input map[string]any
	if err := json.Unmarshal(backup, &input); err != nil {
		return err
	}
	if err := refusal(ctx, transitEngine(), options, "restore/"+name, backup); err != nil {
		i.rejected(path, err)
		return nil
	}
	it := item{kind: "keys", path: path, form: keyForm, source: theirs, exists: found, additive: true, proven: true, write: i.writing(mount+"/restore/"+name, input)}
	if found {
		switch same, err := i.isSameKey(ctx, mount, name, &theirs, &ours); {
		case err != nil:
			return err
		case !same:
			i.left(path, "the cluster has a different key of this name, or different versions of it, which cannot decrypt the source's data")
			return nil
		}
		it.equal, it.proven = ours.Latest >= theirs.Latest && ours.MinDecryption >= theirs.MinDecryption, ours.Latest <= theirs.Latest
		input["force"] = true // adds the versions that the source has gained
	}
	if err := i.holdKey(ctx, &conclavev1.ImportHoldRequest{PausedKeys: []string{path}}); err != nil {
		return err
	}
	switch {
	case theirs.Period == 0 || i.status.CutOver != 0:
	case i.ledger != nil:
		i.remark(path, "its automatic rotation is paused here until `conclave import cutover`")
	case !found || ours.Period != 0:
		i.left(path, "both servers would rotate it: run `conclave write %s/config auto_rotate_period=0`, and set the period again after the cut-over", advice.Quote(path))
	}
	_, err = i.reconcile(ctx, it)
	return err
}

// isSameKey reports whether both sides have a version in common, and differ in none. Each version
// of each type has an HMAC key of its own, which serves as its identity.
func (i *importer) isSameKey(ctx context.Context, mount, name string, theirs, ours *transitKey) (bool, error) {
	if !ours.Exportable || ours.Type != theirs.Type {
		return false, nil
	}
	path := mount + "/export/hmac-key/" + name
	var there, here struct{ Keys map[string]string }
	data, err := i.from.read(ctx, path, "")
	if err != nil || json.Unmarshal(data, &there) != nil {
		return false, err
	}
	if _, _, err := i.find(ctx, path, &here); err != nil {
		return false, err
	}
	maps.DeleteFunc(there.Keys, func(version, _ string) bool { return here.Keys[version] == "" })
	maps.DeleteFunc(here.Keys, func(version, _ string) bool { return there.Keys[version] == "" })
	return len(there.Keys) > 0 && maps.Equal(there.Keys, here.Keys), nil
}
