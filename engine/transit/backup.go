package transit

import (
	"cmp"
	"context"
	"crypto/subtle"
	"encoding/base64"
	"encoding/json"
	"maps"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxBackup keeps a backup small enough for the request that restores it.
const maxBackup = 3 << 20

func backUpKey(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.TransitBackup, error) {
	k, err := usableKey(call, call.Path)
	if err != nil {
		return nil, err
	}
	if !k.Exportable || !k.AllowPlaintextBackup {
		return nil, precondition("a backup requires exportable=true and allow_plaintext_backup=true in the key's config, which cannot be undone")
	}
	numbers, err := k.allFrom(call.Tx, k.MinAvailable)
	if err != nil {
		return nil, err
	}
	data, err := k.backup(call.Tx, numbers)
	if err != nil {
		return nil, err
	}
	if len(data) > maxBackup {
		return nil, precondition("the backup would exceed 3 MiB; trim the key, or export single versions")
	}
	k.countExport(call, numbers)
	return &conclavev1.TransitBackup{Backup: base64.StdEncoding.EncodeToString(data)}, nil
}

func (k *key) backup(tx engine.Tx, numbers []uint32) ([]byte, error) {
	p := k.backupPolicy()
	for _, number := range numbers {
		r, err := k.record(tx, number)
		if err != nil {
			return nil, err
		}
		if p.Keys[number], err = k.backupVersion(r); err != nil {
			return nil, err
		}
	}
	data, err := json.Marshal(backup{Policy: p})
	if err != nil {
		return nil, corrupt(err)
	}
	return data, nil
}

// Backup returns the key at Call.Path in Vault's backup format, for an offline export. It ignores
// the key's restrictions, so no route may call it.
func Backup(call *engine.Call) ([]byte, error) {
	k, err := loadKey(call, call.Path)
	if err != nil {
		return nil, err
	}
	return k.backup(call.Tx, slices.Collect(k.numbers(call.Tx, versionPrefix, k.MinAvailable)))
}

type versions = map[uint32]*peerv1.TransitVersionRecord

func restoreKey(ctx context.Context, call *engine.Call, in *conclavev1.TransitRestoreRequest) (*conclavev1.Nothing, error) {
	k, restored, err := keyFromBackup(ctx, call, in.Backup)
	if err != nil {
		return nil, err
	}
	call.Audit("key", k.Name)
	present, err := findKey(call, k.Name)
	switch {
	case err != nil:
		return nil, err
	case present == nil:
	case !in.Force:
		return nil, fault.New(fault.AlreadyExists, "key %q already exists; restore under another name, or set force=true", k.Name)
	default:
		missing, same, err := present.compare(call.Tx, k, restored)
		if err != nil {
			return nil, err
		}
		if same {
			return new(conclavev1.Nothing), present.edit().merge(call, k, missing)
		}
		if present.Disabled || present.MinDecryption > 1 { // the backup may be an old one of this key
			return nil, precondition("the existing key is disabled or has retired versions, which replacing it could undo; delete it first, or restore under another name")
		}
		if err := present.delete(ctx, call); err != nil {
			return nil, err
		}
		call.Warn("The backup is of another key. The replaced key waits for its destruction at %s%s", deletedPrefix, present.fullID())
	}
	if err := k.create(call, restored); err != nil {
		return nil, err
	}
	k.Rotated = k.NewestCreated // a move does not make a key younger
	k.schedule(call)
	return new(conclavev1.Nothing), k.save(call.Tx)
}

func keyFromBackup(ctx context.Context, call *engine.Call, text string) (*key, versions, error) {
	p, err := parseBackup(text)
	if err != nil {
		return nil, nil, err
	}
	kind := findType(func(t *keyType) bool { return t.number == p.Type })
	if kind == nil {
		return nil, nil, invalid("the backup has a key type that is not supported (number %d)", p.Type)
	}
	k, err := newKey(call, cmp.Or(call.Path, p.Name), kind)
	if err != nil {
		return nil, nil, err
	}
	k.Restored, k.Derived, k.Convergent, k.Imported, k.AllowRotation = true, p.Derived, p.Convergent, p.Imported, p.AllowRotation
	k.Exportable, k.AllowPlaintextBackup, k.DeletionAllowed, k.Disabled = p.Exportable, p.AllowPlaintextBackup, p.DeletionAllowed, p.SoftDeleted
	k.Latest, k.MinDecryption, k.MinEncryption, k.MinAvailable = p.Latest, max(p.MinDecryption, 1), p.MinEncryption, p.MinAvailable
	k.Owner, k.Environment, k.Sensitivity = p.Owner, p.Environment, p.Sensitivity
	if k.rotatable() {
		k.AutoRotatePeriod = uint64(p.AutoRotatePeriod / time.Second)
	}
	if kind.family == familyHMAC {
		k.KeySize = uint32(len(p.Keys[p.Latest].Key))
	}
	if err := cmp.Or(k.checkMinimums(), k.check(call, nil)); err != nil {
		return nil, nil, err
	}
	restored := versions{}
	for _, number := range slices.Sorted(maps.Keys(p.Keys)) {
		if err := ctx.Err(); err != nil {
			return nil, nil, fault.From(err)
		}
		r, err := kind.restoredVersion(call, p.Keys[number])
		if err != nil || k.Derived && len(r.Key) == 0 {
			return nil, nil, invalid("version %d in the backup is not a valid key of the type %s", number, kind.name)
		}
		restored[number] = r
	}
	return k, restored, nil
}

// compare reports whether a backup is of this key: they have a version in common. It returns the
// versions that only the backup has, except for trimmed ones. It fails for two copies of a key that
// differ in a version, because either choice would lose that version's data.
func (k *key) compare(tx engine.Tx, other *key, restored versions) (missing versions, same bool, err error) {
	if k.kind != other.kind || k.Derived != other.Derived || k.Convergent != other.Convergent {
		return nil, false, nil
	}
	var differs uint32
	missing = maps.Clone(restored)
	maps.DeleteFunc(missing, func(number uint32, _ *peerv1.TransitVersionRecord) bool { return number < k.MinAvailable })
	for number := range k.numbers(tx, versionPrefix, k.MinAvailable) {
		theirs := restored[number]
		if theirs == nil {
			continue
		}
		ours, err := k.record(tx, number)
		if err != nil {
			return nil, false, err
		}
		a, b := ours.Key, theirs.Key
		if k.kind.asymmetric() { // PKCS #8 has several forms of one key
			a, b = ours.PublicKey, theirs.PublicKey
		}
		equal := subtle.ConstantTimeCompare(a, b) == 1
		if same = same || equal; !equal || len(theirs.Key) == 0 && len(ours.Key) > 0 {
			differs = number
		}
		delete(missing, number)
	}
	if same && differs != 0 {
		return nil, false, precondition("the backup is a copy of the existing key, but has another version %d; restore it under another name, so that both stay usable", differs)
	}
	return missing, same, nil
}

// merge adds the missing versions of a backup. The key loses no version and no restriction.
func (k *key) merge(call *engine.Call, other *key, missing versions) error {
	before := k.edit()
	for number, r := range missing {
		if err := k.putVersion(call.Tx, number, r); err != nil {
			return err
		}
	}
	if other.Latest > k.Latest {
		k.activate(call)
	}
	k.Restored, k.Disabled, k.MinDecryption = true, k.Disabled || other.Disabled, max(k.MinDecryption, other.MinDecryption)
	if k.MinEncryption = max(k.MinEncryption, other.MinEncryption); k.MinEncryption != 0 {
		k.MinEncryption = max(k.MinEncryption, k.MinDecryption)
	}
	k.restrict(call, before)
	k.awaitBackup(call.Tx, false)
	call.Warn("The backup is of the existing key, which keeps its versions and restrictions; %d missing versions were added", len(missing))
	return k.save(call.Tx)
}
