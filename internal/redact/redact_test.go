package redact

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"log/slog"
	"net/url"
	"strconv"
	"strings"
	"testing"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func TestText(t *testing.T) {
	t.Parallel()
	private, encode := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), base64.StdEncoding.EncodeToString
	der, secret := must(x509.MarshalPKCS8PrivateKey(private)), "x"+rand.Text()+rand.Text()
	key := string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	public := string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: must(x509.MarshalPKIXPublicKey(private.Public()))}))
	key = strings.TrimSpace(key)
	cases := map[string]string{key + "\n" + public: keyDigest(key) + "\n" + public}
	for _, form := range []string{
		key, key[:120], strings.ToLower(key), strings.ReplaceAll(key, "\n", " "), strings.Trim(strconv.Quote(key), `"`), url.PathEscape(key),
		encode([]byte(key)), encode(der), encode(must(x509.MarshalECPrivateKey(private))), strings.Join(strings.Split(key, "\n")[1:4], "\n"),
	} {
		cases[`a "`+form+`" b`] = `a "` + keyDigest(form) + `" b`
	}
	for _, prefix := range []string{"hvs.", "cvs_", "cvb_", "cvp_", "cva_", "cjt_", "cv-enroll.", "cv-invite.", "whsec_", "conclave-g1-s2-"} {
		cases["a/"+prefix+secret] = "a/" + prefix + digest(prefix+secret)
	}
	for _, form := range []string{"https://u:$@h/x", "redis://:$@h", "a/https:/u:$@h", "pg://u@server:$@h:1/x", "pg://h/x?password=$&a=b", "u:$@tcp(h:1)/", "u:$@/d", "pwd=$"} {
		for _, password := range []string{secret, "a/b", "a@b", "/a", "a/b,c"} {
			cases[strings.Replace(form, "$", password, 1)] = strings.Replace(form, "$", "hidden", 1)
		}
	}
	cases[`pg://u:`+secret+`"b{c@h`] = "pg://u:hidden@h"
	cases[`{"kty": "EC", "d": "`+secret+`"}`] = `{"kty": "EC", "d": "hidden"}`
	for _, harmless := range []string{
		public, `path"a:/b:"{capabilities=["read"]}path"*"{capabilities=["sudo"]}#@`, "https://host:8200/users/a@b", "https://[::1]:1/a@b", "pg://{{username}}:{{password}}@h", "secret/data/cvs_short",
		"secret/web/DB_PASSWORD=3, secret/db_password=12", "capabilities, a:b, admin, d@/x", `capabilities = [] denied_parameters = { password = [] }`,
	} {
		cases[harmless] = harmless
	}
	for text, want := range cases {
		if got := Text(text); got != want || Text(got) != got {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// A URL that was truncated first had no "@" left, and kept most of its password.
func TestTruncateRedactsFirst(t *testing.T) {
	t.Parallel()
	if got, truncated := Truncate("https://u:"+rand.Text()+"@host/path", 21); got != "https://u:hidden@host..." || !truncated {
		t.Errorf("got %q, %t", got, truncated)
	}
}

func TestItemsDoNotHideEachOther(t *testing.T) {
	t.Parallel()
	if got, truncated := Join([]string{"a://b:c", "admin", "d@", "too-long"}, 20); Text(got) != "a://b:c, admin, d@, ..." || !truncated {
		t.Errorf("got %q, %t", Text(got), truncated)
	}
}

func TestLogger(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	address := "https://u:" + rand.Text() + "@host"
	Logger(slog.New(slog.NewJSONHandler(&out, nil))).With("a", address).WithGroup("g").
		Info(address, "cause", errors.New(address), slog.Group("h", "list", []string{address}), "numbers", []int{1})
	if got := out.String(); strings.Count(got, "u:hidden@") != 4 || !strings.Contains(got, `"numbers":[1]`) {
		t.Error(got)
	}
}
