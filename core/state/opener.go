package state

import (
	"fmt"
	"strings"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/engine"
)

// opener reads what the views need of records. Their plaintexts pass through one buffer, which is
// wiped after each.
type opener struct {
	room   []byte
	shared map[engine.Index]*engine.Index
}

// maxShared bounds the indexes that an opener remembers.
const maxShared = 1024

// share returns one copy for all equal indexes that have neither a description nor times. Core's
// records use the labels for unique text, and Deriver.hold modifies the index of a lease.
func (o *opener) share(path string, x engine.Index) *engine.Index {
	common := engine.Index{Class: x.Class, Version: x.Version, Gone: x.Gone}
	if !strings.HasPrefix(path, corePrefix) {
		common.Owner, common.Environment, common.Sensitivity = x.Owner, x.Environment, x.Sensitivity
	}
	if x != common || strings.HasPrefix(path, LeasesPrefix) {
		return new(x)
	}
	known := o.shared[x]
	if known == nil {
		if o.shared == nil || len(o.shared) == maxShared {
			o.shared = map[engine.Index]*engine.Index{}
		}
		known = new(x)
		o.shared[x] = known
	}
	return known
}

// describe gives an item its index, and returns its whole path.
func (o *opener) describe(it *item) (whole string, err error) {
	if o.room == nil {
		o.room = make([]byte, 0, 16<<10)
	}
	plain, err := it.home.appendOpen(o.room, it.name, it.sealed)
	if err != nil {
		return "", fmt.Errorf("decrypt a record at revision %d: %w", it.revision, err)
	}
	defer secret.Wipe(plain)
	path, r, err := decode(plain)
	if err != nil {
		return "", fmt.Errorf("decode a record at revision %d: %w", it.revision, err)
	}
	it.index = o.share(path, r.Index)
	return it.home.prefix + path, nil
}
