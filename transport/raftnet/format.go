package raftnet

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"

	"github.com/conclave-secrets/conclave/cluster/copies"
)

// A process declares its newest storage format in its ID, which every release sends and treats as
// opaque:
//
//	66 6f 72 6d 61 74         "format"
//	00 07                     the format
//	xx xx xx xx xx xx xx xx   random
const formatMarker = "format"

// undeclaredFormat is the newest format of the releases whose whole ID is random.
const undeclaredFormat = 6

func newProcess(format uint32) (p copies.Process) {
	_, _ = rand.Read(p[:])
	copy(p[:], binary.BigEndian.AppendUint16([]byte(formatMarker), uint16(format)))
	return p
}

// FormatOf returns the newest storage format that a member's process can support, or 0 if it has
// not been connected lately.
func (n *Net) FormatOf(server string) uint32 {
	p := n.copies.Current(server)
	if p == (copies.Process{}) {
		return 0
	}
	if declared, ok := bytes.CutPrefix(p[:], []byte(formatMarker)); ok {
		return uint32(binary.BigEndian.Uint16(declared))
	}
	return undeclaredFormat
}
