package fingerprint

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"net/url"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"
)

// Other reporters compute the digest from its description in the API.
func TestDigest(t *testing.T) {
	t.Parallel()
	if Digest([]byte(" value\r\n")) != sha256.Sum256([]byte("conclave finding v1\x00value")) {
		t.Error("the digest has changed")
	}
}

func fieldWith(stored, value string) (field string, found bool) {
	parts := Parts([]byte(stored))
	i := slices.IndexFunc(parts, func(p Part) bool { return Digest(p.Value) == Digest([]byte(value)) })
	if i < 0 {
		return "", false
	}
	return parts[i].Field, true
}

func TestParts(t *testing.T) {
	t.Parallel()
	value := rand.Text() + "!:x"
	fill := strings.NewReplacer("$RAW", value, "$URL", url.QueryEscape(value))
	for stored, want := range map[string]string{
		"$RAW\n":                              "",
		`{"a": 1, "b": {"c": ["x", "$RAW"]}}`: "b.c",
		`{"file": "{\"key\": \"$RAW\"}"}`:     "file.key",
		`{"env": "A=1\r\nexport B='$RAW'"}`:   "env.B",
		"a: 1\nb: $RAW":                       "b",
		"A=1\nB=redis://:$URL@cache":          "",

		`{"url": "postgres://app:$URL@db/orders"}`:   "url",
		"jdbc:postgresql://db/x?password=$URL&ssl=1": "",
		"jdbc:sqlserver://db;password=$RAW;user=app": "",
		"Server=db;Pwd={$RAW};User Id=app":           "",
		"host=db password=$RAW user=app":             "",
		"cache:6380,password=$RAW,ssl=True":          "",
		"app:$RAW@tcp(db:3306)/orders":               "",
		"jdbc:oracle:thin:app/$RAW@//db/orders":      "",
	} {
		if got, found := fieldWith(fill.Replace(stored), value); !found || got != want {
			t.Errorf("%s: found is %v, in the field %q", stored, found, got)
		}
	}
	if _, found := fieldWith(fill.Replace(`{"a": "$RAW2"}`), value); found {
		t.Error("a longer value matches")
	}
}

func TestKeysMatchInEveryFormat(t *testing.T) {
	t.Parallel()
	must := func(der []byte, err error) []byte {
		if err != nil {
			t.Fatal(err)
		}
		return der
	}
	encode := func(kind string, der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	ec, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	_, ed, _ := ed25519.GenerateKey(rand.Reader)
	openssh, err := ssh.MarshalPrivateKey(ed, "comment")
	if err != nil {
		t.Fatal(err)
	}
	for key, other := range map[string]string{
		encode("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(ec))): encode("EC PRIVATE KEY", must(x509.MarshalECPrivateKey(ec))),
		encode("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(ed))): encode(openssh.Type, openssh.Bytes),
	} {
		bundle := must(json.Marshal(map[string]string{"pem": encode("CERTIFICATE", []byte("x")) + key}))
		for _, found := range []string{other, strings.ReplaceAll(other, "\n", "\r\n    "), strings.ReplaceAll(strings.TrimSpace(other), "\n", `\n`)} {
			if _, ok := fieldWith(string(bundle), found); !ok {
				t.Errorf("the key does not match as %.30s", found)
			}
		}
	}
}

func FuzzParts(f *testing.F) {
	for _, seed := range []string{`{"a": [1, {"b": "x://u:p@h"}], "c": null}`, "a=\"\nb: '", `{"a": "{}"}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		for _, p := range Parts(value) {
			if Digest(p.Value); len(p.Field) > maxField {
				t.Errorf("a field name has %d bytes", len(p.Field))
			}
		}
	})
}

// Stored files were split into lines, whatever their format.
func TestStoredFilesAreDecoded(t *testing.T) {
	t.Parallel()
	for stored, value := range map[string]string{
		`db:5432:shop:shop:a\:b`:                           "a:b",
		`<?php define('DB_PASSWORD', 'a\'b');`:             "a'b",
		`<a><password>a&lt;b</password></a>`:               "a<b",
		"machine h login u password ab":                    "ab",
		"services:\n  a:\n    environment:\n      P: a$$b": "a$b",
		"[client]\npassword=\"a#b\" # old":                 "a#b",
		`db.password=a\u0062`:                              "ab",
		"ca: -----BEGIN X\npassword: 'a''b'":               "a'b",
	} {
		if _, found := fieldWith(stored, value); !found {
			t.Errorf("%q does not contain %q", stored, value)
		}
	}
}

// A stored finding can have the digest of what a pattern cut from the password.
func TestReleasedPartsRemain(t *testing.T) {
	t.Parallel()
	for stored, values := range map[string][]string{
		"host=db pwd=a;b user=app": {"a", "a;b"},
		"pg://db/x?pwd=a+b":        {"a b", "a+b"},
		`user=app pwd='a\\b'`:      {`a\\b`, `a\b`},
	} {
		for _, value := range values {
			if _, found := fieldWith(stored, value); !found {
				t.Errorf("%q does not contain %q", stored, value)
			}
		}
	}
}
