package fsm

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// TestEntryFormat holds the encoding to its description. If it fails, old logs can no longer be
// read.
func TestEntryFormat(t *testing.T) {
	t.Parallel()
	got := encode(t, Txn{
		Guards:  []Guard{{Open("epoch"), 17}},
		Changes: []Change{{Name: Open("seal/order")}, {Name: Open("epoch"), Value: []byte("12345678")}},
	})
	want := "01" + "0001" + "0001" + "0002" +
		"07" + hex.EncodeToString([]byte("o/epoch")) + "0000000000000011" +
		"07" + hex.EncodeToString([]byte("o/epoch")) + "00000008" + hex.EncodeToString([]byte("12345678")) +
		"0c" + hex.EncodeToString([]byte("o/seal/order")) + "ffffffff" +
		"54037d82"
	if diff := cmp.Diff(want, hex.EncodeToString(got)); diff != "" {
		t.Error(diff)
	}
}

func TestEntryRoundTrip(t *testing.T) {
	t.Parallel()
	txns := []Txn{
		{Guards: []Guard{{Open("b"), 1 << 63}, {numbered(1), 0}}, Changes: []Change{{Name: Open("a"), Value: []byte{}}, {Name: Open("b")}}},
		{Guards: []Guard{}, Changes: []Change{}},
		{Guards: []Guard{{numbered(1), 3}}, Changes: []Change{{Name: numbered(2), Value: []byte{}}, {Name: numbered(1), Value: []byte("again"), Resealed: true}}},
		{Guards: []Guard{}, Changes: []Change{{Name: numbered(2), Value: bytes.Repeat([]byte{1}, 1000)}}},
	}
	got, err := Decode(encode(t, txns...))
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(txns, got); diff != "" {
		t.Error(diff)
	}
	for i := range txns {
		if got, want := txns[i].Size(), len(encode(t, txns[i]))-7; got != want {
			t.Errorf("size of transaction %d is %d, want %d", i, got, want)
		}
	}
}

func TestEncodeRefuses(t *testing.T) {
	t.Parallel()
	value := make([]byte, MaxTxn/2)
	long := strings.Repeat("x", MaxName)
	var guards []Guard
	var changes []Change
	for i := range MaxRecords + 1 {
		guards = append(guards, Guard{Name: numbered(i)})
		changes = append(changes, Change{Name: numbered(i)})
	}
	for name, txns := range map[string][]Txn{
		"records":           {{Guards: guards}},
		"can touch at most": {{Changes: changes}},
		"MiB":               {{Changes: []Change{{Name: Open("a"), Value: value}, {Name: Open("b"), Value: value}}}},
		"transactions":      make([]Txn, MaxTxns+1),
		"entry":             {{Changes: []Change{{Name: Open("a"), Value: value}}}, {Changes: []Change{{Name: Open("a"), Value: value}}}, {Changes: []Change{{Name: Open("a"), Value: value}}}, {Changes: []Change{{Name: Open("a"), Value: value}}}},
		"twice":             {{Changes: []Change{{Name: Open("a")}, {Name: Open("b")}, {Name: Open("a")}}}},
		"name":              {{Changes: []Change{{Name: Open(long)}}}},
		"must be encrypted": {{Guards: []Guard{{Name: "secret/data/app"}}}},
		"or plaintext":      {{Guards: []Guard{{Name: "o/"}}}},
	} {
		_, err := Encode(txns)
		if !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := (&Txn{Guards: guards[:MaxRecords], Changes: changes[:MaxRecords]}).Check(); err != nil {
		t.Errorf("a transaction of the largest size is refused: %v", err)
	}
}

func TestEncodeLeavesItsInputAlone(t *testing.T) {
	t.Parallel()
	x := Txn{Guards: []Guard{{Open("b"), 2}, {Open("a"), 1}}, Changes: []Change{{Name: Open("b")}, {Name: Open("a")}}}
	encode(t, x)
	want := Txn{Guards: []Guard{{Open("b"), 2}, {Open("a"), 1}}, Changes: []Change{{Name: Open("b")}, {Name: Open("a")}}}
	if diff := cmp.Diff(want, x); diff != "" {
		t.Error(diff)
	}
}

func TestDecodeRefuses(t *testing.T) {
	t.Parallel()
	good := encode(t, put("a", "value"), put("b", "value"))
	for i := range good {
		for _, bit := range []byte{1, 128} {
			bad := bytes.Clone(good)
			bad[i] ^= bit
			if _, err := Decode(bad); err == nil {
				t.Errorf("byte %d altered: accepted", i)
			}
		}
		if _, err := Decode(good[:i]); err == nil {
			t.Errorf("cut to %d bytes: accepted", i)
		}
	}
	newer := bytes.Clone(good)
	newer[0] = resealedFormat + 1
	if _, err := Decode(newer); !fault.Is(err, fault.Unimplemented) || !strings.Contains(err.Error(), "install the version") {
		t.Errorf("newer format: %v", err)
	}
}

// rechecked gives b the checksum that it should have, so that fuzzing gets past it.
func rechecked(b []byte) []byte {
	return appendChecksum(bytes.Clone(b[:max(0, len(b)-4)]), 0)
}

// FuzzDecode checks that whatever is accepted is exactly what Encode would have written.
func FuzzDecode(f *testing.F) {
	f.Add(encode(f))
	f.Add(encode(f, put("a", "value"), remove("a"), Txn{}))
	f.Add(encode(f, Txn{Guards: []Guard{{Open("a"), 1}, {numbered(1), 0}}, Changes: []Change{{Name: numbered(1), Value: nil}, {Name: numbered(2), Value: []byte{}}}}))
	f.Add(binary.BigEndian.AppendUint32([]byte{entryFormat, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff}, 0))
	f.Fuzz(func(t *testing.T, b []byte) {
		b = rechecked(b)
		txns, err := Decode(b)
		if err != nil {
			return
		}
		again, err := Encode(txns)
		if err != nil {
			t.Fatalf("accepted what Encode refuses: %v", err)
		}
		if !bytes.Equal(again, b) {
			t.Errorf("two encodings of the same transactions:\n%x\n%x", b, again)
		}
	})
}
