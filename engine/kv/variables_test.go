package kv

import (
	"slices"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
)

func TestSetIsAsOldAsItsOldestCredential(t *testing.T) {
	t.Parallel()
	const both = `{"A_KEY":"a","B_KEY":"b"}`
	for name, c := range map[string]struct {
		unclassed int // how many writes precede the class
		values    []string
		want      string
	}{
		"one at a time":  {0, []string{both, `{"A_KEY":"c","B_KEY":"b"}`, `{"A_KEY":"c","B_KEY":"d"}`, `{"A_KEY":"e","B_KEY":"f"}`}, "1124"},
		"one removed":    {0, []string{both, `{"A_KEY":"a"}`, `{"PORT":1}`, `{"PORT":2}`}, "1133"},
		"renamed":        {0, []string{both, `{"A_KEY":"b","B_KEY":"a"}`, `{"X":"a","B_KEY":"c"}`, `{"URL":"redis://:a@host"}`}, "1111"},
		"written again":  {0, []string{both, `{"A_KEY":"c"}`, `{"A_KEY":"c","B_KEY":"b"}`, `{"A_KEY":"c"}`}, "1212"},
		"settings":       {0, []string{`{"KEY":"a","TOKEN_AGE":"5m"}`, `{"KEY":"a","TOKEN_AGE":"9m"}`, `{"KEY":"b","TOKEN_AGE":"9m"}`}, "113"},
		"not recognized": {0, []string{`{"STRIPE":"a","PORT":1}`, `{"STRIPE":"a","PORT":2,"KEY":"b"}`, `{"STRIPE":"c","PORT":2,"KEY":"d"}`}, "113"},
		"class added":    {1, []string{both, `{"A_KEY":"c","B_KEY":"b"}`, `{"A_KEY":"c","B_KEY":"d"}`}, "112"},
	} {
		for _, mode := range []string{"kept", "trimmed", "destroyed"} {
			state, got := new(enginetest.State), ""
			for i, value := range c.values {
				tx, meta, one := state.Begin(), new(conclavev1.Metadata), uint32(1)
				if i >= c.unclassed {
					meta.Class = conclavev1.Class_CLASS_VARIABLES.Enum()
				}
				if mode == "trimmed" {
					meta.MaxVersions = &one
				}
				call := &engine.Call{Path: "x", Now: time.Unix(int64(i+1), 0), Tx: tx}
				if _, err := put(t.Context(), call, &conclavev1.PutRequest{Value: valueIn(true, []byte(value)), Metadata: meta}); err != nil {
					t.Fatal(err)
				}
				if mode == "destroyed" && i > 0 {
					if _, err := destroy(t.Context(), call, &conclavev1.VersionsRequest{Versions: []uint32{uint32(i)}}); err != nil {
						t.Fatal(err)
					}
				}
				e, err := inventoryEntry(call)
				if err != nil || !state.Commit(tx) || e.Made.Unix() != int64(e.Generation) {
					t.Fatalf("%s: %+v, %v", name, e, err)
				}
				got += string(rune('0' + e.Generation))
				if stored, _ := open(call); (stored.credentials != nil) != (i >= c.unclassed) {
					t.Errorf("%s: write %d stores %d bytes of digests", name, i+1, len(stored.credentials))
				}
			}
			if got != c.want {
				t.Errorf("%s, versions %s: got %s, want %s", name, mode, got, c.want)
			}
		}
	}
}

func FuzzCredentials(f *testing.F) {
	f.Add(encodeCredentials([]credential{{digest: 1 << 63, origin: origin{generation: 2, made: 3}}}))
	f.Add([]byte{1, 2, 0x80})
	f.Fuzz(func(t *testing.T, stored []byte) {
		list, err := decodeCredentials(stored)
		if err != nil {
			return
		}
		if again, err := decodeCredentials(encodeCredentials(list)); err != nil || !slices.Equal(again, list) {
			t.Errorf("%v reads back as %v, %v", list, again, err)
		}
	})
}
