package transit

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"strconv"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// The records of a mount. ID is that of a key, and VERSION has ten digits.
const (
	keyPrefix       = "keys/"                      // NAME: TransitKeyRecord
	deletedPrefix   = "deleted/"                   // NAME.ID: TransitKeyRecord
	receiptPrefix   = "receipts/"                  // NAME.ID, and NAME.ID.vN for a trim: DestructionReceipt
	versionPrefix   = engine.Private + "versions/" // ID/VERSION: TransitVersionRecord
	usagePrefix     = engine.Private + "usage/"    // ID/VERSION: TransitUsageRecord
	wrappingKeyPath = engine.Private + "wrapping-key"
	configPath      = "config/keys"
	cachePath       = "cache-config"
)

// idSize is the length of a key's ID in bytes. Records have it in hex.
const idSize = 8

// keyName is Vault's rule. The length leaves room in an audit fact, see restrict.
var keyName = lazyregexp.New(`^\w([\w.-]{0,198}\w)?$`)

// key is a parsed record of settings. One from findKey is shared, so change only a result of edit.
type key struct {
	*peerv1.TransitKeyRecord
	kind *keyType
}

func parseKey(r *engine.Record) (*key, error) {
	k := &key{TransitKeyRecord: new(peerv1.TransitKeyRecord)}
	if err := proto.Unmarshal(r.Value, k.TransitKeyRecord); err != nil {
		return nil, corrupt(err)
	}
	k.kind = findType(func(t *keyType) bool { return t.stored() == k.Type })
	if k.kind == nil || k.Derived && !k.kind.derives() || len(k.Id) != 2*idSize || k.Name == "" || k.Latest == 0 || k.Newest < k.Latest {
		return nil, corrupt(errors.New("invalid settings"))
	}
	return k, nil
}

// findKey returns nil if there is no such key.
func findKey(call *engine.Call, name string) (*key, error) {
	k, _, err := engine.Parsed(call, keyPrefix+name, parseKey)
	return k, err
}

func loadKey(call *engine.Call, name string) (*key, error) {
	k, err := findKey(call, name)
	if k == nil && err == nil {
		return nil, errNoKey
	}
	return k, err
}

// errNoKey begins with Vault's words, which clients match.
var errNoKey = fault.New(fault.NotFound, "encryption key not found; create it at keys/NAME, or look for it at deleted/").
	WithCode(fault.KeyNotFound)

// usableKey is loadKey for requests that use the key material.
func usableKey(call *engine.Call, name string) (*key, error) {
	k, err := loadKey(call, name)
	if err == nil && k.Disabled {
		return nil, errDisabled
	}
	return k, err
}

var errDisabled = precondition("the key is disabled; write disabled=false to its config to enable it")

// editKey returns a key that the caller may change and save.
func editKey(call *engine.Call, name string) (*key, error) {
	k, err := loadKey(call, name)
	if err != nil {
		return nil, err
	}
	return k.edit(), nil
}

func (k *key) edit() *key { return &key{proto.CloneOf(k.TransitKeyRecord), k.kind} }

// newKey returns the settings of a key that has no version yet.
func newKey(call *engine.Call, name string, kind *keyType) (*key, error) {
	if !keyName.MatchString(name) {
		return nil, invalid("a key name must have at most 200 letters, digits and . _ - and must start and end with a letter, digit or underscore")
	}
	return &key{&peerv1.TransitKeyRecord{
		Id: hex.EncodeToString(call.RandomBytes(idSize)), Name: name, Type: kind.stored(), Created: call.Now.Unix(), MinDecryption: 1, Timeline: call.Timeline(),
	}, kind}, nil
}

// check rejects settings that contradict each other or the rules of the mount. Before is nil for a
// new key.
func (k *key) check(call *engine.Call, before *key) error {
	switch {
	case k.Derived && !k.kind.derives():
		return invalid("keys of the type %s cannot be derived", k.kind.name)
	case k.Convergent && (!k.Derived || k.kind.family != familyAEAD):
		return invalid("convergent_encryption requires derived=true and a symmetric encryption key")
	case k.kind.family == familyHMAC && (k.KeySize < minHMACKey || k.KeySize > maxHMACKey):
		return invalid("an hmac key requires a key_size between %d and %d bytes", minHMACKey, maxHMACKey)
	case k.kind.family != familyHMAC && k.KeySize != 0:
		return invalid("key_size applies only to the type hmac")
	case k.AutoRotatePeriod != 0 && (k.AutoRotatePeriod < 3600 || k.AutoRotatePeriod > engine.Century):
		return invalid("auto_rotate_period must be 0, or between 1h and 100 years")
	case k.AutoRotatePeriod != 0 && !k.rotatable():
		return invalid("auto_rotate_period requires allow_rotation for an imported key")
	}
	labels := k.labels()
	for i, value := range labels.Values() {
		if err := engine.CheckLine(engine.LabelNames[i], value, engine.MaxLabel); err != nil {
			return err
		}
	}
	var was *engine.Labels
	if before != nil {
		was = new(before.labels().Or(call.Options.Inherited()))
	}
	return call.Options.CheckLabels(was, labels.Or(call.Options.Inherited()))
}

func (k *key) labels() engine.Labels {
	return engine.Labels{Class: conclavev1.Class_CLASS_ENCRYPTION_KEY, Owner: k.Owner, Environment: k.Environment, Sensitivity: k.Sensitivity}
}

// labeled is a request with the optional labels of a key.
type labeled struct{ owner, environment, sensitivity *string }

func (k *key) label(l labeled) {
	k.Owner, k.Environment, k.Sensitivity = or(l.owner, k.Owner), or(l.environment, k.Environment), or(l.sensitivity, k.Sensitivity)
}

// or returns the value of an optional field, or its default.
func or[T any](field *T, otherwise T) T { return *cmp.Or(field, &otherwise) }

func (k *key) save(tx engine.Tx) error { return k.saveAt(tx, keyPrefix+k.Name) }

func (k *key) saveAt(tx engine.Tx, path string) error {
	index := engine.Index{
		Class: int32(conclavev1.Class_CLASS_ENCRYPTION_KEY), Owner: k.Owner, Environment: k.Environment, Sensitivity: k.Sensitivity, Version: k.Latest,
	}
	return engine.StoreIndexed(tx, path, k.TransitKeyRecord, index)
}

// fullID names a key in deleted/, in receipts/ and to core.
func (k *key) fullID() string { return k.Name + "." + k.Id }

// findByID returns the live key with a fullID, or nil.
func findByID(call *engine.Call, fullID string) (*key, error) {
	k, err := findKey(call, fullID[:max(len(fullID)-2*idSize-1, 0)])
	if k == nil || k.fullID() != fullID {
		return nil, err
	}
	return k, nil
}

func (k *key) path(prefix string, version uint32) string {
	number := strconv.FormatUint(uint64(version), 10)
	return prefix + k.Id + "/" + "0000000000"[len(number):] + number
}

// numbers yields the versions that have a record below a prefix, from the given one on. Whatever
// adds a version also changes the key's record, so the commit depends on the result.
func (k *key) numbers(tx engine.Tx, prefix string, from uint32) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		directory := prefix + k.Id + "/"
		for path := range tx.Scan(directory, k.path(prefix, max(from, 1)-1)) {
			if n, err := strconv.ParseUint(path[len(directory):], 10, 32); err == nil && !yield(uint32(n)) {
				return
			}
		}
	}
}

// maxGuarded is how many records of one kind a write reads. Its transaction is guarded by each, and
// has room for 4,096.
const maxGuarded = 500

// between is numbers up to a version.
func (k *key) between(tx engine.Tx, prefix string, from, through uint32) (found []uint32) {
	for number := range k.numbers(tx, prefix, from) {
		if number > through {
			break
		}
		found = append(found, number)
	}
	return found
}

func (k *key) record(tx engine.Tx, version uint32) (*peerv1.TransitVersionRecord, error) {
	r, ok, err := engine.Load(tx, k.path(versionPrefix, version), new(peerv1.TransitVersionRecord))
	if err == nil && !ok {
		return nil, errLost(version)
	}
	return r, err
}

func errLost(version uint32) error {
	return invalid("the key has no version %d: a restore or a forced failover lost it, or the input belongs to another key", version)
}

func (t *keyType) parseRecord(stored *engine.Record) (*material, error) {
	r := new(peerv1.TransitVersionRecord)
	if err := proto.Unmarshal(stored.Value, r); err != nil {
		return nil, corrupt(err)
	}
	m, err := t.parse(r)
	if err != nil {
		return nil, corrupt(fmt.Errorf("%s: %w", t.name, errMaterial))
	}
	return m, nil
}

// material returns a parsed version.
func (k *key) material(call *engine.Call, version uint32) (*material, error) {
	m, ok, err := engine.Parsed(call, k.path(versionPrefix, version), k.kind.parseRecord)
	if err == nil && !ok {
		return nil, errLost(version)
	}
	return m, err
}

// forWriting returns the version that encrypts or signs a request's data. 0 asks for the latest.
func (k *key) forWriting(version uint32) (uint32, error) {
	switch least := max(k.MinEncryption, k.MinDecryption); {
	case version == 0:
		return k.Latest, nil
	case version > k.Latest:
		return 0, invalid("the requested version is higher than the latest key version, %d", k.Latest)
	case version < least:
		return 0, invalid("the requested version is less than the minimum encryption key version, %d", least)
	}
	return version, nil
}

// checkForReading checks the version that a ciphertext or signature names. A pending version is
// valid: a cluster may have used it after the snapshot that this cluster was restored from.
func (k *key) checkForReading(version uint32) error {
	switch {
	case version > k.Newest:
		return invalid("version is too new: the key has no version %d; a restore or a forced failover lost it, or the input belongs to another key", version)
	case version < k.MinDecryption: // Vault's words, which clients match
		return invalid("ciphertext or signature version is disallowed by policy (too old): min_decryption_version is %d", k.MinDecryption)
	}
	return nil
}
