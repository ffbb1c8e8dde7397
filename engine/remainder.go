package engine

import (
	"encoding/json"
	"iter"
	"time"
)

const remainderPrefix = Private + "remainder/"

// RemainderPattern matches the records of NoteRemainder, for Engine.Records.
const RemainderPattern = remainderPrefix + "*"

// Remainder tells break-glass orders what the revocation of a lease has achieved, at a target that
// cannot simply remove a credential.
type Remainder struct {
	// Subject is that of the lease, Path the path that issued it, and Holder an encoded Holder.
	Subject, Path, Holder string
	// Detail says what the target does with the credential now.
	Detail string
	// Until is when the target stops accepting the credential, in Unix seconds. 0 means that it
	// has.
	Until int64
	// Unverified says that the target never confirmed the revocation, so a person must check it.
	Unverified bool `json:",omitempty"`
}

// NoteRemainder stores a remainder, until an hour after its credential has stopped working.
func NoteRemainder(call *Call, r *Remainder) error {
	value, err := json.Marshal(r)
	index := Index{}.DeletedAt(time.Unix(max(r.Until, call.Now.Unix()), 0).Add(time.Hour))
	call.Tx.Put(remainderPrefix+r.Subject, &Record{Index: index, Value: value})
	return err
}

// RemainderOf returns nil if a subject has no remainder.
func RemainderOf(tx Tx, subject string) (*Remainder, error) {
	record, ok, err := tx.Get(remainderPrefix + subject)
	if err != nil || !ok {
		return nil, err
	}
	r := new(Remainder)
	return r, json.Unmarshal(record.Value, r)
}

// Remainders yields the remainders whose credentials are still accepted.
func Remainders(tx Tx, now time.Time) iter.Seq2[*Remainder, error] {
	return func(yield func(*Remainder, error) bool) {
		for path := range tx.Scan(remainderPrefix, "") {
			r, err := RemainderOf(tx, path[len(remainderPrefix):])
			if (err != nil || r != nil && r.Until > now.Unix()) && !yield(r, err) {
				return
			}
		}
	}
}
