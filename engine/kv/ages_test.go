package kv

import (
	"slices"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/engine/kv/class"
)

// A secret had one age, which a change to any field reset.
func TestSecretIsAsOldAsItsOldestField(t *testing.T) {
	t.Parallel()
	const password, variables = conclavev1.Class_CLASS_PASSWORD, conclavev1.Class_CLASS_VARIABLES
	for name, c := range map[string]struct {
		class  conclavev1.Class
		public string
		values []string
		want   string // the write that Entry.Oldest names after each write
		stores bool   // whether the last version has field ages
	}{
		"port":           {0, "", []string{`{"DB_PASSWORD":"a","PORT":1}`, `{"DB_PASSWORD":"a","PORT":2}`, `{"DB_PASSWORD":"b","PORT":2}`}, "113", false},
		"one at a time":  {0, "", []string{`{"a":"1","b":"2"}`, `{"a":"3","b":"2"}`, `{"a":"3","b":"4"}`}, "112", true},
		"added":          {password, "", []string{`{"password":"a"}`, `{"password":"a","pin":"p"}`, `{"password":"b","pin":"p"}`, `{"password":"b"}`}, "1123", false},
		"renamed":        {0, "", []string{`{"a":"x","b":"y"}`, `{"b":"z","c":"\u0078"}`, `{"b":"z","c":"x","d":"x"}`, `{"d":"x"}`, "x"}, "11111", true},
		"declared":       {0, "zone, app_*", []string{`{"k":"a","zone":"z","app_id":7,"tls":true}`, `{"k":"b","zone":"z","app_id":7,"tls":true}`}, "12", true},
		"host in a URL":  {0, "", []string{"redis://:a@one", "redis://:a@two", "app:a@tcp(two)/db", "host=two password=a", "redis://:b@two"}, "11115", false},
		"file":           {0, "", []string{"DB_PASSWORD=a\nPAY_KEY=p\nHOST=h", "DB_PASSWORD=b\nPAY_KEY=p\nHOST=h", "DB_PASSWORD=b\nPAY_KEY=q\nHOST=h"}, "111", true},
		"comment":        {0, "", []string{"token: a # x\nssl_key: /etc/a.key", "token: a # y\nssl_key: /etc/a.key", "token: b # y\nssl_key: /etc/a.key"}, "113", false},
		"unrecognized":   {0, "", []string{`{"f":"token: ${T}\npassword: |\n  a","host":"1"}`, `{"f":"token: ${T}\npassword: |\n  a","host":"2"}`}, "11", true},
		"account key":    {0, "", []string{"AccountKey=a;Endpoint=one", "AccountKey=a;Endpoint=two", "AccountKey=b;Endpoint=two"}, "113", false},
		"template":       {0, "", []string{`{"url":"pg://u:{{password}}@h","password":"a"}`, `{"url":"pg://u:{{password}}@h","password":"b"}`}, "12", true},
		"all declared":   {0, "*, password", []string{`{"password":"a","k":"b","host":"1"}`, `{"password":"a","k":"c","host":"2"}`, `{"password":"d","k":"c","host":"3"}`}, "112", true},
		"public name":    {0, "", []string{`{"database":"redis://:a@one","port":1}`, `{"database":"redis://:a@one","port":2}`}, "11", true},
		"nested":         {0, "zone", []string{`{"db":[{"host":"1","zone":"z","k":"a"}]}`, `{"db":[{"host":"2","zone":"z","k":"a"}]}`, `{"db":[{"host":"2","zone":"z","k":"b"}]}`}, "113", false},
		"rollback":       {0, "", []string{`{"k":"a","port":1}`, `{"k":"a","port":2}`, `{"k":"b","port":2}`, `{"k":"a","port":2}`}, "1131", true},
		"forward again":  {0, "", []string{`{"k":"a"}`, `{"k":"b"}`, `{"k":"a"}`, `{"k":"b"}`}, "1212", false},
		"forward later":  {password, "", []string{`{"password":"a"}`, `{"password":"b"}`, `{"password":"a"}`, `{"password":"c"}`, `{"password":"b"}`}, "12142", false},
		"forward set":    {variables, "", []string{`{"KEY":"a"}`, `{"KEY":"b"}`, `{"KEY":"a"}`, `{"KEY":"b"}`}, "1212", false},
		"field rollback": {password, "", []string{`{"password":"a","pin":"p"}`, `{"password":"b","pin":"p"}`, `{"password":"b","pin":"q"}`, `{"password":"b","pin":"p"}`}, "1121", true},
		"variables":      {variables, "", []string{`{"KEY":"a","PAY":"p","LOG_LEVEL":"i"}`, `{"KEY":"b","PAY":"p","LOG_LEVEL":"i"}`, `{"KEY":"b","PAY":"q","LOG_LEVEL":"i"}`}, "112", true},
	} {
		state, got := new(enginetest.State), ""
		var stored *edit
		for i, value := range c.values {
			tx := state.Begin()
			call := &engine.Call{Path: "x", Now: time.Unix(int64(i+1), 0), Tx: tx}
			meta := &conclavev1.Metadata{Class: &c.class, CustomMetadata: &conclavev1.CustomMetadata{Fields: map[string]string{"a": "b", class.PublicKey: c.public}}}
			if _, err := put(t.Context(), call, &conclavev1.PutRequest{Value: valueIn(value[0] == '{', []byte(value)), Metadata: meta}); err != nil {
				t.Fatal(err)
			}
			e, err := inventoryEntry(call)
			if err != nil || !state.Commit(tx) || e.Made.Unix() != int64(e.Generation) {
				t.Fatalf("%s: %+v, %v", name, e, err)
			}
			got += string(rune('0' + e.Oldest.Unix()))
			stored = must(open(call))
		}
		if got != c.want || (stored.fieldAges != nil) != c.stores {
			t.Errorf("%s: got %s with the ages %v, want %s", name, got, stored.fieldAges, c.want)
		}
	}
}

func FuzzAges(f *testing.F) {
	f.Add(encodeAges([]int64{5, 9, -3, 0}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if ages, err := decodeAges(nil, b, 4); err == nil {
			if again, err := decodeAges(nil, encodeAges(ages), 4); err != nil || !slices.Equal(ages, again) {
				t.Errorf("%v became %v, %v", ages, again, err)
			}
		}
		first, second := make([]version, 2), make([]version, 2)
		if decodeFieldHistory(b, first) == nil && (decodeFieldHistory(encodeFieldHistory(first), second) != nil || !slices.Equal(first, second)) {
			t.Errorf("%v became %v", first, second)
		}
	})
}
