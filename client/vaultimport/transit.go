package vaultimport

import (
	"context"
	"encoding/json"
	"maps"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/transit"
)

var transitEngine = transit.Engine()

// transitKey is what reading a key returns.
type transitKey struct {
	Type                 string `json:"type"`
	Exportable           bool   `json:"exportable"`
	AllowPlaintextBackup bool   `json:"allow_plaintext_backup"`
	Latest               uint32 `json:"latest_version"`
	MinDecryption        uint32 `json:"min_decryption_version"`
}

// transit copies the settings of a transit mount, and the keys that allow a backup. Vault notes the
// time of each backup in the key, which is the only change at the source.
func (i *importer) transit(ctx context.Context, mount string, ours mount) error {
	if err := i.transitSettings(ctx, mount); err != nil {
		return err
	}
	options := engine.Options{RequiredMetadata: ours.Required}
	return i.all(ctx, mount+"/keys", atOnce, func(ctx context.Context, name string) error { return i.transitKey(ctx, mount, name, options) })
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
		if json.Unmarshal(data, &theirs) != nil || theirs == (settings{}) {
			continue
		}
		switch _, ok, err := i.find(ctx, path, &ours); {
		case err != nil:
			return err
		case !ok:
		case ours == theirs:
			i.present("settings", 1)
		case ours != settings{}:
			i.left(path, differs)
		default:
			if _, err := i.make(ctx, "settings", path, theirs); err != nil {
				return err
			}
		}
	}
	return nil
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
		i.left(path, "the key cannot be read: set exportable and allow_plaintext_backup in its config at the source, which cannot be undone, and run the import again")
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
	if err := refusal(ctx, &transitEngine, options, "restore/"+name, backup); err != nil {
		i.rejected(path, err)
		return nil
	}
	if found {
		switch same, err := i.isSameKey(ctx, mount, name, &theirs, &ours); {
		case err != nil:
			return err
		case !same:
			i.left(path, "the cluster has a different key of this name, or different versions of it, which cannot decrypt the source's data")
			return nil
		case ours.Latest >= theirs.Latest && ours.MinDecryption >= theirs.MinDecryption:
			i.present("keys", 1)
			return nil
		}
		input["force"] = true // adds the versions that the source has gained
	}
	_, err = i.make(ctx, "keys", mount+"/restore/"+name, input)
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
