package krl

import (
	"bytes"
	"reflect"
	"testing"
)

var sample = List{Version: 1798761600123, Serials: []uint64{9, 0, 1 << 63, 9}, Keys: [][]byte{[]byte("b"), []byte("a"), []byte("b")}}

func TestRoundTrip(t *testing.T) {
	t.Parallel()
	data := sample.Marshal()
	got, err := Parse(data)
	if want := (List{sample.Version, []uint64{9, 1 << 63}, [][]byte{[]byte("a"), []byte("b")}}); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	for _, bad := range [][]byte{nil, []byte("<html>"), data[:20], data[:len(data)-1], append(data, 5, 0, 0, 0, 0)} {
		if _, err := Parse(bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(sample.Marshal())
	f.Add(List{}.Marshal())
	f.Fuzz(func(t *testing.T, data []byte) {
		l, err := Parse(data)
		if err != nil {
			return
		}
		if again, err := Parse(l.Marshal()); err != nil || !bytes.Equal(again.Marshal(), l.Marshal()) {
			t.Errorf("the list changes when it is written and read: %v", err)
		}
	})
}
