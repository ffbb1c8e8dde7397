package transit

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
)

func createKey(ctx context.Context, call *engine.Call, in *conclavev1.TransitKeyRequest) (*conclavev1.TransitKey, error) {
	kind, err := typeNamed(in.Type, in.ParameterSet)
	if err != nil {
		return nil, err
	}
	k, err := findKey(call, call.Path)
	if err != nil {
		return nil, err
	}
	if k != nil { // clients create their key at each start
		call.Warn("The key %s already existed and is unchanged; write to its config to change its settings", k.Name)
		return k.describe(call, nil)
	}
	if k, err = newGeneratedKey(call, kind); err != nil {
		return nil, err
	}
	k.Derived, k.Convergent, k.KeySize = in.Derived, in.ConvergentEncryption, in.KeySize
	k.Exportable, k.AllowPlaintextBackup, k.AutoRotatePeriod = in.Exportable, in.AllowPlaintextBackup, in.AutoRotatePeriod
	k.label(labeled{in.Owner, in.Environment, in.Sensitivity})
	if err := k.check(call, nil); err != nil {
		return nil, err
	}
	first, err := kind.generate(ctx, call, k.KeySize)
	if err != nil {
		return nil, err
	}
	out := k.describeWith(nil, 1, first)
	return out, k.create(call, map[uint32]*peerv1.TransitVersionRecord{1: first})
}

// create stores a new key with its versions, and makes a snapshot due.
func (k *key) create(call *engine.Call, versions map[uint32]*peerv1.TransitVersionRecord) error {
	if _, err := release(call.Tx, k.Name); err != nil {
		return err
	}
	for number, r := range versions {
		if err := k.putVersion(call.Tx, number, r); err != nil {
			return err
		}
	}
	k.activate(call)
	k.awaitBackup(call.Tx, false)
	return k.save(call.Tx)
}

func (k *key) putVersion(tx engine.Tx, number uint32, r *peerv1.TransitVersionRecord) error {
	if number >= k.Newest {
		k.Newest, k.NewestCreated = number, r.Created/int64(time.Second)
	}
	return engine.Store(tx, k.path(versionPrefix, number), r)
}

func readKey(_ context.Context, call *engine.Call, in *conclavev1.TransitKeyQuery) (*conclavev1.TransitKey, error) {
	k, err := loadKey(call, call.Path)
	if err != nil {
		return nil, err
	}
	return k.describe(call, in.Context)
}

// describe lists the stored versions from min_decryption_version to the latest one.
func (k *key) describe(call *engine.Call, context []byte) (*conclavev1.TransitKey, error) {
	out := k.settings()
	numbers := k.between(call.Tx, versionPrefix, k.MinDecryption, k.Latest)
	if len(numbers) > maxGuarded && call.Route.Verb.Changes() {
		numbers = numbers[len(numbers)-maxGuarded:]
		call.Warn("This response lists only the newest %d versions; read the key for all of them", maxGuarded)
	}
	for _, number := range numbers {
		r, err := k.record(call.Tx, number)
		if err != nil {
			return nil, err
		}
		out.Versions = append(out.Versions, k.describeVersion(number, r, context))
	}
	return out, nil
}

// describeWith adds a version that becomes the latest one to a description, which may be nil.
// Tx.Scan does not see that version yet.
func (k *key) describeWith(before *conclavev1.TransitKey, number uint32, r *peerv1.TransitVersionRecord) *conclavev1.TransitKey {
	out := k.settings()
	out.Versions, out.LatestVersion, out.PendingVersion = append(before.GetVersions(), k.describeVersion(number, r, nil)), number, 0
	return out
}

func (k *key) settings() *conclavev1.TransitKey {
	out := &conclavev1.TransitKey{
		Name: k.Name, Type: k.kind.name, ParameterSet: k.kind.parameterSet, KeySize: k.KeySize, Derived: k.Derived, ConvergentEncryption: k.Convergent,
		Exportable: k.Exportable, AllowPlaintextBackup: k.AllowPlaintextBackup, DeletionAllowed: k.DeletionAllowed, Disabled: k.Disabled,
		ImportedKey: k.Imported, ImportedKeyAllowRotation: k.Imported && k.AllowRotation, AutoRotatePeriod: k.AutoRotatePeriod, LatestVersion: k.Latest,
		MinAvailableVersion: k.MinAvailable, MinDecryptionVersion: k.MinDecryption, MinEncryptionVersion: k.MinEncryption,
		SupportsEncryption: k.kind.encrypts(), SupportsDecryption: k.kind.encrypts(), SupportsSigning: k.kind.signs(), SupportsDerivation: k.kind.derives(),
		Owner: k.Owner, Environment: k.Environment, Sensitivity: k.Sensitivity,
	}
	if k.Newest > k.Latest {
		out.PendingVersion = k.Newest
	}
	return out
}

func (k *key) describeVersion(number uint32, r *peerv1.TransitVersionRecord, context []byte) *conclavev1.TransitKeyVersion {
	out := &conclavev1.TransitKeyVersion{Version: number, CreationTime: timestamppb.New(time.Unix(0, r.Created))}
	if !k.kind.asymmetric() {
		return out
	}
	out.Name, out.CertificateChain = k.kind.name, encodePEM("CERTIFICATE", r.Certificates...)
	if k.kind.curve != nil {
		out.Name = k.kind.curve.Params().Name
	}
	switch {
	case !k.Derived:
		out.PublicKey = k.kind.showPublic(r.PublicKey)
	case len(context) > 0:
		seed := (&material{key: r.Key}).derive(context, ed25519.SeedSize)
		out.PublicKey = k.kind.showPublic(ed25519.NewKeyFromSeed(seed).Public().(ed25519.PublicKey))
	}
	return out
}

func configureKey(ctx context.Context, call *engine.Call, in *conclavev1.TransitKeyConfig) (*conclavev1.TransitKey, error) {
	before, err := loadKey(call, call.Path)
	if err != nil {
		return nil, err
	}
	k := before.edit()
	k.MinDecryption, k.MinEncryption = max(or(in.MinDecryptionVersion, k.MinDecryption), 1), or(in.MinEncryptionVersion, k.MinEncryption)
	k.DeletionAllowed, k.Disabled = or(in.DeletionAllowed, k.DeletionAllowed), or(in.Disabled, k.Disabled)
	k.Exportable, k.AllowPlaintextBackup = k.Exportable || in.GetExportable(), k.AllowPlaintextBackup || in.GetAllowPlaintextBackup()
	k.AutoRotatePeriod = or(in.AutoRotatePeriod, k.AutoRotatePeriod)
	k.label(labeled{in.Owner, in.Environment, in.Sensitivity})
	if err := cmp.Or(k.checkMinimums(), k.check(call, before)); err != nil {
		return nil, err
	}
	if !or(in.Exportable, true) && k.Exportable || !or(in.AllowPlaintextBackup, true) && k.AllowPlaintextBackup {
		call.Warn("exportable and allow_plaintext_backup cannot be turned off, because copies of the key may exist")
	}
	if k.MinDecryption > before.MinDecryption {
		if err := k.warnOfUses(ctx, call, before.MinDecryption, k.MinDecryption-1); err != nil {
			return nil, err
		}
	}
	out, err := k.describe(call, nil)
	if err != nil {
		return nil, err
	}
	k.restrict(call, before)
	if k.AutoRotatePeriod != before.AutoRotatePeriod {
		k.schedule(call)
	}
	return out, k.save(call.Tx)
}

func (k *key) checkMinimums() error {
	switch {
	case max(k.MinDecryption, k.MinEncryption) > k.Latest:
		return invalid("min_decryption_version and min_encryption_version cannot exceed the latest version, %d", k.Latest)
	case k.MinEncryption != 0 && k.MinEncryption < k.MinDecryption:
		return invalid("min_encryption_version must be 0, or at least min_decryption_version")
	case k.MinDecryption < k.MinAvailable:
		return invalid("min_decryption_version cannot be less than min_available_version: the versions before %d are destroyed", k.MinAvailable)
	}
	return nil
}
