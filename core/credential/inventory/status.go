package inventory

import (
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// LeakStatus says whether a mark applies to a value.
type LeakStatus uint8

// The leak statuses.
const (
	NotLeaked LeakStatus = iota
	// LeakUnknown is for a version of a marked secret that is destroyed or no longer kept.
	LeakUnknown
	// PartlyLeaked is for the newest version of a secret in which only single values are marked, as
	// after "env leaked", or after the replacement of its main credential.
	PartlyLeaked
	Leaked
)

// Validity says whether the issuer of a value still accepts it.
type Validity uint8

// The validities.
const (
	// ValidityUnknown is for a version that the secret has not reached, as after a restore.
	ValidityUnknown Validity = iota
	// Current is for the newest version.
	Current
	// MayWork is for any earlier version without a statement or proof.
	MayWork
	// PartlyRevoked means that a worker has seen one host of a MariaDB or MySQL account reject the
	// value, and could not see the others.
	PartlyRevoked
	// StatedRevoked rests on the word of a writer of the secret. Where a worker is expected to
	// provide a proof, it needs the word of an admin.
	StatedRevoked
	// ProvenRevoked means that a worker has seen the issuer reject the value.
	ProvenRevoked
)

// ValueStatus is what the cluster knows about one value of a credential. See
// docs/internals/design/secrets.md#the-status-of-a-value.
type ValueStatus struct {
	Leak     LeakStatus
	Validity Validity
	// Retired says that retired_version includes the version. Superseded says that, according to
	// the metadata, its issuer has only one value and got a later one. Any writer of the secret can
	// cause both, so they can make a delivery urgent, but prove nothing.
	Retired, Superseded bool
	// AwaitsProof says that a worker has replaced the value or was to, and that it may still work.
	AwaitsProof bool
}

// IsRevoked reports whether the value is proven or stated to work nowhere.
func (s ValueStatus) IsRevoked() bool {
	return s.Validity == ProvenRevoked || s.Validity == StatedRevoked
}

// HasLeaked reports whether at least a part of the value is known to have leaked.
func (s ValueStatus) HasLeaked() bool { return s.Leak == Leaked || s.Leak == PartlyLeaked }

// Values are the present and former values of one credential. They keep what they have read, so get
// new ones after a write.
type Values struct {
	tx   *state.Tx
	now  time.Time
	item *Item
	mark MarkedValues

	fields    map[uint32][]engine.Field
	variables []*conclavev1.VariableInfo
	origins   map[string]engine.VariableOrigin
}

// ValuesOf authorizes nothing.
func ValuesOf(tx *state.Tx, now time.Time, item *Item) (*Values, error) {
	if item.fromIndex {
		stored, err := item.source.get(tx, now, item.Name)
		if err != nil {
			return nil, err
		}
		if stored != nil {
			item = stored
		}
	}
	mark, err := MarkedValuesOf(tx, item.Key)
	return &Values{tx: tx, now: now, item: item, mark: mark, fields: map[uint32][]engine.Field{}}, err
}

// Mark is the incident, author and time for the values that have leaked, or nil.
func (v *Values) Mark() *conclavev1.CompromiseMark { return v.mark.Mark() }

// Status says whether a value has leaked, and whether it still works. Version 0 is the newest, and
// the empty field is the whole version. Resolved are the values that a variable gets from the field
// and its references, if the caller has resolved one.
func (v *Values) Status(version uint32, field string, resolved ...[]byte) (status ValueStatus, err error) {
	if version == 0 {
		version = v.item.Version
	}
	if status.Leak, err = v.leakOf(version, field, resolved); err != nil {
		return ValueStatus{Leak: LeakUnknown}, err
	}
	switch {
	case version == v.item.Version:
		status.Validity = Current
	case version < v.item.Version:
		status.Retired = version <= v.item.RetiredVersion
		status.Superseded = version <= v.item.SupersededVersion
		err = v.addValidity(&status, version, field)
	}
	return status, err
}

// StatusOf is Values.Status for a single question.
func StatusOf(tx *state.Tx, now time.Time, item *Item, version uint32, field string) (ValueStatus, error) {
	values, err := ValuesOf(tx, now, item)
	if err != nil {
		return ValueStatus{Leak: LeakUnknown}, err
	}
	return values.Status(version, field)
}
