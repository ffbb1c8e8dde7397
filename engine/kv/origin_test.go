package kv

import (
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
)

// The generations after each write are the same whether the record stores its origins, or has
// format 2, so that they are derived.
func TestGenerationFollowsTheSecretPart(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		class  conclavev1.Class
		values []string
		want   string
	}{
		"class field":   {conclavev1.Class_CLASS_PASSWORD, []string{`{"password":"a"}`, `{"password":"a","user":"b"}`, `{"password":"\u0061","user":"c"}`, "a", `{"password":"b"}`}, "11115"},
		"no class":      {0, []string{`{"a":"1","b":"2"}`, `{"b":"2", "a":"1"}`, `{"a":"1","b":"2","Note":"x"}`, `{"a":"1","b":"2","leaked":true}`, `{"a":"1","b":"3"}`}, "11115"},
		"only a remark": {0, []string{`{"note":"a"}`, `{"note":"a"}`, `{"note":"b"}`}, "113"},
		"bytes":         {0, []string{"a", "a\n", "b", ""}, "1134"},
		"client secret": {conclavev1.Class_CLASS_OAUTH_CLIENT, []string{`{"client_id":"a","client_secret":"s"}`, `{"client_id":"b","client_secret":"s"}`, `{"client_id":"b","client_secret":"t"}`}, "113"},
	} {
		for _, format := range []uint32{2, 3} {
			state, got := new(enginetest.State), ""
			for i, value := range c.values {
				tx := state.Begin()
				call := &engine.Call{Path: "x", Now: time.Unix(int64(i+1), 0), Tx: tx}
				_, err := put(t.Context(), call, &conclavev1.PutRequest{Value: valueIn(strings.HasPrefix(value, "{"), []byte(value)), Metadata: &conclavev1.Metadata{Class: &c.class}})
				if err != nil {
					t.Fatal(err)
				}
				stored := must(open(call))
				if stored.origins == nil {
					t.Errorf("%s: write %d stores no origins", name, i+1)
				}
				if format == 2 {
					stored.origins, stored.fieldAges, stored.olderFields = nil, nil, nil
					tx.Put(call.Path, &engine.Record{Index: stored.index, Value: stored.encode()})
				}
				e, err := inventoryEntry(call)
				if err != nil || !state.Commit(tx) || e.Made.Unix() != int64(e.Generation) {
					t.Fatalf("%s: %+v, %v", name, e, err)
				}
				got += string(rune('0' + e.Generation))
			}
			if got != c.want {
				t.Errorf("%s, format %d: got %s, want %s", name, format, got, c.want)
			}
		}
	}
}

// FuzzOrigins decodes anything without a panic, and encodes again what it has understood.
func FuzzOrigins(f *testing.F) {
	f.Add(encodeOrigins([]version{{origin: origin{generation: 4, made: -5, by: rotated, print: 9}}, {origin: origin{generation: 5}}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		first, second := make([]version, 2), make([]version, 2)
		if decodeOrigins(b, first) != nil {
			return
		}
		again := encodeOrigins(first)
		if again != nil && (decodeOrigins(again, second) != nil || !slices.Equal(first, second)) {
			t.Errorf("%v became %v", first, second)
		}
	})
}

func FuzzGaps(f *testing.F) {
	f.Add(encodeGaps([]version{{number: 2}, {number: 40}, {number: 100}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		v := make([]version, 3)
		if decodeGaps(b, v, 100) == nil && (v[0].number == 0 || v[0].number >= v[1].number || v[1].number >= v[2].number) {
			t.Errorf("the numbers do not ascend: %v", v)
		}
	})
}
