package kv

import (
	"reflect"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/engine"
)

func TestRecordKeepsEverything(t *testing.T) {
	t.Parallel()
	older := []version{{binary, 1, 0, false, "", 2, origin{}, fieldHistory{}}, {none, 2, 3, false, "ada", 3, origin{}, fieldHistory{}}, {object, 4, 5000, true, "", 7, origin{}, fieldHistory{}}}
	s := secret{
		created: 1, updated: 2, settings: settings{maxVersions: 3, deleteAfter: 4, casRequired: true}, derivedExpiry: true,
		newest: version{object, 6, 7000, true, "ben", 0, origin{}, fieldHistory{}}, older: encodeHistory(older), olderWriters: encodeWriters(older), value: []byte(`{}`),
	}
	newest := s.newest
	newest.number = 9
	s.gaps, s.changes, s.notes, s.declared = encodeGaps(append(older, newest)), []byte{1}, []byte{2}, []byte{3}
	var got secret
	if err := got.decode(s.encode()); err != nil || !reflect.DeepEqual(got, s) {
		t.Errorf("got %+v (%v), want %+v", got, err, s)
	}
	versions, err := got.versions(9)
	if err != nil || !reflect.DeepEqual(versions, append(older, newest)) {
		t.Errorf("got versions %+v (%v)", versions, err)
	}
	if _, err := got.versions(7); err == nil {
		t.Error("more versions than were ever written")
	}
}

func TestStoredWriters(t *testing.T) {
	t.Parallel()
	long := "a" + strings.Repeat("é", maxWriter)
	if got, want := writerOf(&engine.Call{Caller: long}), long[:maxWriter-1]; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := encodeWriters(make([]version, 3)); got != nil {
		t.Errorf("versions without writers give %q", got)
	}
}

// FuzzRecord decodes anything without a panic, and keeps what it understood.
func FuzzRecord(f *testing.F) {
	s := secret{created: 1, newest: version{binary, 6, 7000, true, "ada", 0, origin{}, fieldHistory{}}, older: encodeHistory([]version{{object, 4, 5, false, "", 0, origin{}, fieldHistory{}}}), value: []byte("x")}
	f.Add(s.encode())
	f.Add([]byte{})
	f.Add([]byte{0x52, 3, 1, 2, 3})
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = decodeReferences(b)
		var s, again secret
		if s.decode(b) != nil {
			return
		}
		if _, err := s.versions(9); err != nil {
			return
		}
		if err := again.decode(s.encode()); err != nil {
			t.Fatal(err)
		}
		if again.newest != s.newest || again.settings != s.settings || string(again.older) != string(s.older) {
			t.Errorf("got %+v, want %+v", again, s)
		}
	})
}
