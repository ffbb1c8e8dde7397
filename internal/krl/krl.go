// Package krl reads and writes the key revocation lists that Conclave publishes for OpenSSH. The
// format is that of PROTOCOL.krl in OpenSSH's source, of which they use two sections: serial
// numbers that apply to every CA, and plain keys.
package krl

import (
	"bytes"
	"errors"
	"slices"

	"golang.org/x/crypto/cryptobyte"
)

const (
	magic         = "SSHKRL\n\x00"
	formatVersion = 1

	sectionCertificates = 1
	sectionKeys         = 2
	sectionSerials      = 0x20 // inside sectionCertificates
)

// List is a key revocation list.
type List struct {
	// Version is when the list last changed, in Unix milliseconds.
	Version uint64
	// Serials are those of revoked certificates. They are random, so the list names no CA.
	Serials []uint64
	// Keys are in the SSH wire format. A revoked CA key revokes all of its certificates.
	Keys [][]byte
}

// Is reports whether data begins like a KRL.
func Is(data []byte) bool { return bytes.HasPrefix(data, []byte(magic)) }

// Marshal encodes the list with its entries in order and without duplicates. It omits the serial
// number 0, for which sshd would reject the list, and with it every login.
func (l List) Marshal() []byte {
	serials := slices.Compact(slices.Sorted(slices.Values(l.Serials)))
	if len(serials) > 0 && serials[0] == 0 {
		serials = serials[1:]
	}
	keys := slices.CompactFunc(slices.SortedFunc(slices.Values(l.Keys), bytes.Compare), bytes.Equal)

	b := cryptobyte.NewBuilder([]byte(magic))
	b.AddUint32(formatVersion)
	b.AddUint64(l.Version)
	b.AddUint64(l.Version / 1000) // the date
	b.AddUint64(0)                // flags
	b.AddUint64(0)                // two empty strings: reserved, comment
	if len(serials) > 0 {
		b.AddUint8(sectionCertificates)
		b.AddUint32LengthPrefixed(func(b *cryptobyte.Builder) {
			b.AddUint64(0) // two empty strings: any CA, reserved
			b.AddUint8(sectionSerials)
			b.AddUint32LengthPrefixed(func(b *cryptobyte.Builder) {
				for _, serial := range serials {
					b.AddUint64(serial)
				}
			})
		})
	}
	if len(keys) > 0 {
		b.AddUint8(sectionKeys)
		b.AddUint32LengthPrefixed(func(b *cryptobyte.Builder) {
			for _, key := range keys {
				b.AddUint32LengthPrefixed(func(b *cryptobyte.Builder) { b.AddBytes(key) })
			}
		})
	}
	return b.BytesOrPanic() // only a section of 4 GiB fails
}

var (
	errMalformed = errors.New("the data is not a complete key revocation list (KRL)")
	errForeign   = errors.New("the key revocation list has a section that Conclave does not write")
)

// Parse is the inverse of Marshal. It rejects other kinds of entries instead of dropping them.
func Parse(data []byte) (l List, err error) {
	s := cryptobyte.String(data)
	var format uint32
	var ignored cryptobyte.String
	if !Is(data) || !s.Skip(len(magic)) || !s.ReadUint32(&format) || format != formatVersion || !s.ReadUint64(&l.Version) ||
		!s.Skip(16) || !readString(&s, &ignored) || !readString(&s, &ignored) {
		return List{}, errMalformed
	}
	for !s.Empty() && err == nil {
		var kind uint8
		var section cryptobyte.String
		switch {
		case !s.ReadUint8(&kind) || !readString(&s, &section):
			err = errMalformed
		case kind == sectionCertificates:
			err = l.readSerials(section)
		case kind == sectionKeys:
			err = l.readKeys(section)
		default:
			err = errForeign
		}
	}
	if err != nil {
		return List{}, err
	}
	return l, nil
}

func (l *List) readSerials(s cryptobyte.String) error {
	var ca, reserved cryptobyte.String
	if !readString(&s, &ca) || !readString(&s, &reserved) {
		return errMalformed
	}
	for !s.Empty() {
		var kind uint8
		var serials cryptobyte.String
		if !s.ReadUint8(&kind) || !readString(&s, &serials) {
			return errMalformed
		}
		if kind != sectionSerials || !ca.Empty() {
			return errForeign
		}
		for !serials.Empty() {
			var serial uint64
			if !serials.ReadUint64(&serial) || serial == 0 {
				return errMalformed
			}
			l.Serials = append(l.Serials, serial)
		}
	}
	return nil
}

func (l *List) readKeys(s cryptobyte.String) error {
	for !s.Empty() {
		var key cryptobyte.String
		if !readString(&s, &key) || key.Empty() {
			return errMalformed
		}
		l.Keys = append(l.Keys, key)
	}
	return nil
}

func readString(s, out *cryptobyte.String) bool {
	var n uint32
	return s.ReadUint32(&n) && s.ReadBytes((*[]byte)(out), int(n))
}
