package audit

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/transparency-dev/merkle/compact"
	"github.com/transparency-dev/merkle/rfc6962"
	"golang.org/x/mod/sumdb/tlog"
)

// Another implementation of RFC 6962 must come to the same roots and edges.
func TestTreeIsThatOfRFC6962(t *testing.T) {
	t.Parallel()
	other := (&compact.RangeFactory{Hash: rfc6962.DefaultHasher.HashChildren}).NewEmptyRange(0)
	var ours tree
	if want := rfc6962.DefaultHasher.EmptyRoot(); tlog.Hash(want) != ours.root() {
		t.Errorf("the empty root is %x, want %x", ours.root(), want)
	}
	for n := range uint64(1100) {
		record := binary.BigEndian.AppendUint64(nil, n)
		ours.add(tlog.RecordHash(record))
		if err := other.Append(rfc6962.DefaultHasher.HashLeaf(record), nil); err != nil {
			t.Fatal(err)
		}
		root, err := other.GetRootHash(nil)
		if err != nil {
			t.Fatal(err)
		}
		edge := slices.EqualFunc(ours.edge, other.Hashes(), func(a tlog.Hash, b []byte) bool { return a == tlog.Hash(b) })
		if ours.root() != tlog.Hash(root) || !edge || !ours.sound() {
			t.Fatalf("after %d records the trees differ", n+1)
		}
	}
}
