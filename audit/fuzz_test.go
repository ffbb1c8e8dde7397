package audit

import (
	"bytes"
	"testing"
	"time"
)

func FuzzCheckpoint(f *testing.F) {
	c := Checkpoint{Cluster: "c", Node: "n1", Size: 7, Time: time.Unix(1_700_000_000, 0).UTC()}
	signed, err := c.Sign(func([]byte) ([]byte, error) { return []byte("s"), nil })
	if err != nil {
		f.Fatal(err)
	}
	f.Add(signed)
	f.Add([]byte(c.Text()))
	f.Fuzz(func(t *testing.T, text []byte) {
		c, err := ParseCheckpoint(text, nil)
		if err != nil {
			return
		}
		if again, err := ParseCheckpoint([]byte(c.Text()), nil); err != nil || again.Text() != c.Text() {
			t.Errorf("%q is read as %v, and that as %v, %v", text, c, again, err)
		}
	})
}

func FuzzClusterCheckpoint(f *testing.F) {
	c := &ClusterCheckpoint{Cluster: "c", Sequence: 1, Time: time.Unix(1_700_000_000, 0), Heads: []Head{{Node: "n1", Size: 7, Last: "AAAA"}}}
	seed, keys := newSeed("c")
	if err := c.Sign(seed); err != nil {
		f.Fatal(err)
	}
	f.Add([]byte(c.Text()))
	f.Fuzz(func(t *testing.T, text []byte) {
		read, err := ParseClusterCheckpoint(text)
		if err != nil {
			return
		}
		if _, err := read.Verify(keys); err == nil && read.Text() != c.Text() {
			t.Errorf("another checkpoint has valid signatures: %s", text)
		}
	})
}

func FuzzKeys(f *testing.F) {
	_, keys := newSeed("c")
	f.Add(EncodeKeys(keys))
	f.Fuzz(func(t *testing.T, text []byte) {
		if keys, err := ParseKeys(text); err == nil && keys[0].verifies(text, text, text) {
			t.Error("a text is its own signature")
		}
	})
}

func FuzzIndex(f *testing.F) {
	line := append(appendRecord(nil, event(1)), "}\n"...)
	f.Add(line)
	f.Add((&index{blocks: []block{describe(line, 0, 0)}}).encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		describe(b, 0, 0)
		readFrameTable(bytes.NewReader(b), int64(len(b)))
		if x := decodeIndex(b); x != nil {
			for _, block := range x.blocks {
				block.terms.has(1)
			}
		}
	})
}
