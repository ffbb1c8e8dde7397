package kv

import (
	"google.golang.org/protobuf/encoding/protowire"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine/kv/class"
)

// A set of variables has the origin of its oldest credential. Its record lists the origin of each
// credential, because the versions that introduced them may be gone.

// maxFormer limits how many credentials a set remembers after they were removed from it.
const maxFormer = 512

type credential struct {
	digest class.Digest
	origin
}

// encodeCredentials writes (digest, generation, made, maker) as varints for each credential.
func encodeCredentials(list []credential) (b []byte) {
	for _, c := range list {
		for _, v := range [...]uint64{uint64(c.digest), uint64(c.generation), uint64(c.made), uint64(c.by)} {
			b = protowire.AppendVarint(b, v)
		}
	}
	return b
}

func decodeCredentials(b []byte) (list []credential, err error) {
	for len(b) > 0 {
		var numbers [4]uint64
		for i := range numbers {
			v, n := protowire.ConsumeVarint(b)
			if n < 0 {
				return nil, errDamaged
			}
			numbers[i], b = v, b[n:]
		}
		list = append(list, credential{class.Digest(numbers[0]), origin{generation: uint32(numbers[1]), made: int64(numbers[2]), by: maker(numbers[3])}})
	}
	return list, nil
}

// noteCredentials records the new credentials of a value with the origin o. It returns all
// credentials that the value contains.
func (e *edit) noteCredentials(value class.Value, o origin) ([]credential, error) {
	known, err := decodeCredentials(e.credentials)
	if err != nil {
		return nil, err
	}
	credentials, all := class.Credentials(value)
	unlisted := make(map[class.Digest]bool, len(all))
	for _, d := range all {
		unlisted[d] = true
	}
	var current, former []credential
	for _, c := range known {
		if unlisted[c.digest] {
			current, unlisted[c.digest] = append(current, c), false
		} else if len(former) < maxFormer { // the most recently used ones come first
			former = append(former, c)
		}
	}
	for _, d := range credentials {
		if unlisted[d] {
			current, unlisted[d] = append(current, credential{d, o}), false
		}
	}
	e.credentials = append(encodeCredentials(current), encodeCredentials(former)...)
	return current, nil
}

// originOfSet returns the origin of the next version, which is o if all its credentials are new.
func (e *edit) originOfSet(value class.Value, o origin) (origin, error) {
	current, err := e.noteCredentials(value, o)
	if err != nil {
		return o, err
	}
	if last := len(e.versions) - 1; len(current) == 0 && last >= 0 {
		before, err := e.valueAt(last)
		if had, _ := class.Credentials(before); err != nil || len(had) == 0 || e.versions[last].kind == none {
			return e.versions[last].origin, err // only settings have changed
		}
	}
	for _, c := range current {
		o.generation = min(o.generation, c.generation)
		if c.made <= o.made {
			o.made, o.by = c.made, c.by
		}
	}
	return o, nil
}

// resetCredentials prepares a secret for another class. A secret that becomes a set takes its
// credentials from its newest versions, which must have origins.
func (e *edit) resetCredentials(to conclavev1.Class) error {
	e.credentials = nil
	if to != conclavev1.Class_CLASS_VARIABLES {
		return nil
	}
	for i := max(len(e.versions)-maxOpened, 0); i < len(e.versions); i++ {
		if e.versions[i].kind == none {
			continue
		}
		value, err := e.valueAt(i)
		if err == nil {
			_, err = e.noteCredentials(value, e.versions[i].origin)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
