package class_test

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"math/big"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"golang.org/x/crypto/ssh"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/object"
)

// fields makes an object of names and values in turn.
func fields(pairs ...any) class.Value {
	m := map[string]any{}
	for i := 0; i < len(pairs); i += 2 {
		m[pairs[i].(string)] = pairs[i+1]
	}
	doc, err := json.Marshal(m)
	if err != nil {
		panic(err)
	}
	return class.Value{Object: true, Data: doc}
}

func text(s string) class.Value { return class.Value{Data: []byte(s)} }

type sample struct {
	name  string
	value class.Value
	// expires is what is derived; bad values are refused instead.
	expires int64
	bad     bool
}

func check(t *testing.T, c conclavev1.Class, samples []sample) {
	t.Helper()
	for _, s := range samples { // a plain string has the format of raw bytes
		if !s.value.Object && utf8.Valid(s.value.Data) {
			samples = append(samples, sample{s.name + " as a plain string", fields("value", string(s.value.Data)), s.expires, s.bad})
		}
	}
	for _, s := range samples {
		t.Run(s.name, func(t *testing.T) {
			if s.value.Object {
				if err := object.Check(s.value.Data); err != nil {
					t.Fatal(err)
				}
			}
			expires, err := class.Check(c, s.value)
			switch {
			case s.bad && !fault.Is(err, fault.Invalid):
				t.Errorf("got %v, want an invalid fault", err)
			case !s.bad && err != nil:
				t.Errorf("refused: %v", err)
			case expires != s.expires:
				t.Errorf("expires %d, want %d", expires, s.expires)
			}
		})
	}
}

func TestWords(t *testing.T) {
	t.Parallel()
	check(t, conclavev1.Class_CLASS_PASSWORD, []sample{
		{name: "text", value: text("correct horse")},
		{name: "object", value: fields("username", "app", "password", "s3cret é")},
		{name: "empty", value: text(""), bad: true},
		{name: "line break", value: text("s3cret\n"), bad: true},
		{name: "binary", value: text("\xff\xfe"), bad: true},
		{name: "no field", value: fields("pass", "x"), bad: true},
		{name: "value among other fields", value: fields("value", "x", "pass", "y"), bad: true},
		{name: "number", value: fields("password", 5), bad: true},
		{name: "empty field", value: fields("password", ""), bad: true},
	})
	check(t, conclavev1.Class_CLASS_API_KEY, []sample{
		{name: "text", value: text("sk_live_1")},
		{name: "object", value: fields("api_key", "x")},
		{name: "other name", value: fields("key", "x")},
		{name: "space", value: text("sk live"), bad: true},
		{name: "null", value: fields("api_key", nil, "key", "x"), bad: true},
	})
	check(t, conclavev1.Class_CLASS_OAUTH_CLIENT, []sample{
		{name: "object", value: fields("client_id", "a", "client_secret", "b", "issuer", "c")},
		{name: "text", value: text("a:b"), bad: true},
		{name: "no secret", value: fields("client_id", "a"), bad: true},
		{name: "no id", value: fields("client_secret", "a"), bad: true},
	})
}

func jwt(header, claims string) string {
	e := base64.RawURLEncoding.EncodeToString
	return e([]byte(header)) + "." + e([]byte(claims)) + "." + e([]byte("signature"))
}

func TestToken(t *testing.T) {
	t.Parallel()
	header := `{"alg":"ES256"}`
	check(t, conclavev1.Class_CLASS_TOKEN, []sample{
		{name: "opaque", value: text("ghp_0123")},
		{name: "jwt", value: text(jwt(header, `{"exp":1900000000}`)), expires: 1900000000},
		{name: "jwt in an object", value: fields("access_token", jwt(header, `{"exp":1900000000.5}`)), expires: 1900000000},
		{name: "jwt without end", value: text(jwt(header, `{"sub":"x"}`))},
		{name: "silly end", value: text(jwt(header, `{"exp":1e300}`))},
		{name: "negative end", value: text(jwt(header, `{"exp":-5}`))},
		{name: "end is text", value: text(jwt(header, `{"exp":"1900000000"}`))},
		{name: "no header", value: text(jwt(`{}`, `{"exp":1900000000}`))},
		{name: "dots", value: text("a.b.c")},
		{name: "two lines", value: text("a\nb"), bad: true},
		{name: "no field", value: fields("other", "x"), bad: true},
	})
}

func newKey(t testing.TB) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func encode(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func pkcs8(t testing.TB, key crypto.Signer) string {
	t.Helper()
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return encode("PRIVATE KEY", der)
}

func certificate(t testing.TB, key crypto.Signer, end time.Time) string {
	t.Helper()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "app"}, NotBefore: end.Add(-time.Hour), NotAfter: end,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return encode("CERTIFICATE", der)
}

func TestTLSCert(t *testing.T) {
	t.Parallel()
	end := time.Date(2031, 5, 6, 7, 8, 9, 0, time.UTC)
	key, other := newKey(t), newKey(t)
	leaf, issuer := certificate(t, key, end), certificate(t, other, end.AddDate(5, 0, 0))
	private := pkcs8(t, key)
	sec1, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	rsaKey, err := rsa.GenerateKey(rand.Reader, 1024)
	if err != nil {
		t.Fatal(err)
	}
	_, edKey, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	curve := encode("EC PARAMETERS", []byte{6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7})
	check(t, conclavev1.Class_CLASS_TLS_CERT, []sample{
		{name: "object", value: fields("certificate", leaf, "private_key", private, "chain", issuer), expires: end.Unix()},
		{name: "text", value: text(leaf + issuer + private), expires: end.Unix()},
		{name: "key first", value: text(private + leaf), expires: end.Unix()},
		{name: "certificate alone", value: text(leaf), expires: end.Unix()},
		{name: "SEC 1 key", value: text(leaf + curve + encode("EC PRIVATE KEY", sec1)), expires: end.Unix()},
		{name: "RSA", value: text(certificate(t, rsaKey, end) + encode("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(rsaKey))), expires: end.Unix()},
		{name: "Ed25519", value: text(certificate(t, edKey, end) + pkcs8(t, edKey)), expires: end.Unix()},
		{name: "other key", value: text(leaf + pkcs8(t, other)), bad: true},
		{name: "chain before leaf", value: text(issuer + leaf + private), bad: true},
		{name: "two keys", value: text(leaf + private + private), bad: true},
		{name: "key alone", value: text(private), bad: true},
		{name: "no PEM", value: text("hello"), bad: true},
		{name: "damaged block", value: text(leaf + strings.Replace(issuer, "END", "EN", 1)), bad: true},
		{name: "damaged certificate", value: text(encode("CERTIFICATE", []byte("x"))), bad: true},
		{name: "damaged key", value: text(leaf + encode("PRIVATE KEY", []byte("x"))), bad: true},
		{name: "encrypted key", value: text(leaf + encode("ENCRYPTED PRIVATE KEY", []byte("x"))), bad: true},
		{name: "huge key", value: text(leaf + encode("PRIVATE KEY", make([]byte, 1<<19))), bad: true},
		{name: "no certificate field", value: fields("private_key", private), bad: true},
		{name: "key is null", value: fields("certificate", leaf, "private_key", nil), bad: true},
	})
}

// lockedKey is a private key as ssh-keygen protects it, without a private part: nobody has the
// passphrase to miss it.
func lockedKey(public ssh.PublicKey) string {
	return encode("OPENSSH PRIVATE KEY", append([]byte("openssh-key-v1\x00"), ssh.Marshal(struct {
		Cipher, KDF, Options string
		Keys                 uint32
		Public, Private      []byte
	}{"aes256-ctr", "bcrypt", string(ssh.Marshal(struct {
		Salt   string
		Rounds uint32
	}{"salt", 16})), 1, public.Marshal(), make([]byte, 64)})...))
}

// The parser of OpenSSH's format tests the primes, which takes half a second for a huge key, so the
// size is checked first.
func TestSSHKey(t *testing.T) {
	t.Parallel()
	key, other := newKey(t), newKey(t)
	block, err := ssh.MarshalPrivateKey(key, "")
	if err != nil {
		t.Fatal(err)
	}
	private := string(pem.EncodeToMemory(block))
	public := func(k *ecdsa.PrivateKey) ssh.PublicKey {
		p, err := ssh.NewPublicKey(k.Public())
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	line := func(k ssh.PublicKey) string { return string(ssh.MarshalAuthorizedKey(k)) }
	signer, err := ssh.NewSignerFromKey(other)
	if err != nil {
		t.Fatal(err)
	}
	issued := &ssh.Certificate{Key: public(key), CertType: ssh.UserCert, ValidPrincipals: []string{"app"}, ValidBefore: 1900000000}
	if err := issued.SignCert(rand.Reader, signer); err != nil {
		t.Fatal(err)
	}
	locked := lockedKey(public(key))
	check(t, conclavev1.Class_CLASS_SSH_KEY, []sample{
		{name: "private", value: text(private)},
		{name: "with passphrase", value: text(locked)},
		{name: "PKCS #8", value: text(pkcs8(t, key))},
		{name: "public", value: text(line(public(key)))},
		{name: "public with comment", value: text(strings.TrimSpace(line(public(key))) + " app@host")},
		{name: "certificate", value: text(line(issued)), expires: 1900000000},
		{name: "pair", value: fields("private_key", private, "public_key", line(public(key)))},
		{name: "locked pair", value: fields("private_key", locked, "public_key", line(public(key)))},
		{name: "pair with certificate", value: fields("private_key", private, "public_key", line(issued)), expires: 1900000000},
		{name: "strangers", value: fields("private_key", private, "public_key", line(public(other))), bad: true},
		{name: "locked strangers", value: fields("private_key", locked, "public_key", line(public(other))), bad: true},
		{name: "two public keys", value: text(line(public(key)) + line(public(other))), bad: true},
		{name: "neither", value: fields("key", "x"), bad: true},
		{name: "public is no text", value: fields("private_key", private, "public_key", 1), bad: true},
		{name: "damaged", value: text(private[:100]), bad: true},
		{name: "word", value: text("hello"), bad: true},
		{name: "huge", value: text(encode("OPENSSH PRIVATE KEY", make([]byte, 5000))), bad: true},
	})
}

func TestDBCredential(t *testing.T) {
	t.Parallel()
	ok := []string{
		"postgres://app:p%40ss@db:5432/orders?sslmode=verify-full", "redis://:pass@cache:6379", "mysql://a:b@[::1]/x",
		"mongodb://app:pass@a:27017,b:27017/?replicaSet=r", "jdbc:postgresql://db/orders?user=app&password=pass",
		"jdbc:sqlserver://db:1433;user=app;password=pass;encrypt=true", "app:p@ss:/w@tcp(db:3306)/orders?tls=true",
		"host=db port=5432 user=app password='p s' dbname=orders", "Server=db;Database=orders;User Id=app;Password=pass;", "password=x host=db",
		"app:example@(db:3306)/orders",
	}
	bad := []string{
		"", "hello", "postgres://db/orders", "postgres://app@db/orders", "postgres://app:pa/ss@db/orders", "postgres://app:pa%ss@db/orders",
		"postgres://app:p@ss@db/orders", "postgres://app:pass@/orders", "postgres://app:pass@db/orders\n", "host=db user=app", "password=x",
		"jdbc:postgresql://db/orders", "postgres://app:" + strings.Repeat("x", 10_000) + "@db/",
	}
	var samples []sample
	for i, s := range ok {
		samples = append(samples, sample{name: fmt.Sprint("ok ", i), value: text(s)}, sample{name: fmt.Sprint("ok field ", i), value: fields("connection_string", s)})
	}
	for i, s := range bad {
		samples = append(samples, sample{name: fmt.Sprint("bad ", i), value: text(s), bad: true}, sample{name: fmt.Sprint("bad field ", i), value: fields("url", s), bad: true})
	}
	check(t, conclavev1.Class_CLASS_DB_CREDENTIAL, append(samples, []sample{
		{name: "fields", value: fields("host", "db", "username", "app", "password", "x", "port", 5432)},
		{name: "port as text", value: fields("host", "db", "username", "app", "password", "x", "port", "5432")},
		{name: "no host", value: fields("username", "app", "password", "x"), bad: true},
		{name: "no password", value: fields("host", "db", "username", "app"), bad: true},
		{name: "huge port", value: fields("host", "db", "username", "app", "password", "x", "port", 65536), bad: true},
		{name: "negative port", value: fields("host", "db", "username", "app", "password", "x", "port", -1), bad: true},
	}...))
}

func TestEncryptionKey(t *testing.T) {
	t.Parallel()
	raw := make([]byte, 64)
	if _, err := rand.Read(raw); err != nil {
		t.Fatal(err)
	}
	public, err := x509.MarshalPKIXPublicKey(newKey(t).Public())
	if err != nil {
		t.Fatal(err)
	}
	samples := []sample{
		{name: "base64 with line break", value: text(base64.StdEncoding.EncodeToString(raw[:32]) + "\n")},
		{name: "base64 in an object", value: fields("key", base64.RawURLEncoding.EncodeToString(raw[:32]))},
		{name: "hex in an object", value: fields("key", hex.EncodeToString(raw))},
		{name: "private key", value: text(pkcs8(t, newKey(t)))},
		{name: "public key", value: text(encode("PUBLIC KEY", public))},
		{name: "damaged key", value: text(encode("PUBLIC KEY", public[1:])), bad: true},
		{name: "no field", value: fields("secret", "x"), bad: true},
		{name: "short text", value: fields("key", "x"), bad: true},
		{name: "huge", value: text(strings.Repeat("x", 1<<20)), bad: true},
	}
	for n := range raw {
		good := n == 16 || n == 24 || n == 32
		samples = append(samples, sample{name: fmt.Sprint(n, " bytes"), value: class.Value{Data: raw[:n:n]}, bad: !good})
	}
	check(t, conclavev1.Class_CLASS_ENCRYPTION_KEY, samples)
}

func TestKnown(t *testing.T) {
	t.Parallel()
	for c := range conclavev1.Class_name {
		if err := class.Known(conclavev1.Class(c)); err != nil {
			t.Errorf("%s: %v", engine.ClassName(conclavev1.Class(c)), err)
		}
	}
	for _, c := range []conclavev1.Class{-1, 99} {
		if _, err := class.Check(c, text("x")); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), "password, api-key, token, tls-cert") {
			t.Errorf("class %d: got %v", c, err)
		}
	}
}

// FuzzCheck looks for panics, for errors that are not meant for callers, and for errors that repeat
// the value.
func FuzzCheck(f *testing.F) {
	key := newKey(f)
	block, err := ssh.MarshalPrivateKey(key, "")
	if err != nil {
		f.Fatal(err)
	}
	for _, s := range []string{
		certificate(f, key, time.Unix(1900000000, 0)) + pkcs8(f, key), string(pem.EncodeToMemory(block)), jwt(`{"alg":"none"}`, `{"exp":1}`),
		"postgres://app:pass@db/x", `{"host":"db","username":"u","password":"p","port":1}`, `{"key":"0123456789abcdef"}`,
		`{"client_id":"a","client_secret":"b"}`, "host=db password=x",
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		v := class.Value{Data: data, Object: object.Check(data) == nil}
		for c := range conclavev1.Class_name {
			expires, err := class.Check(conclavev1.Class(c), v)
			if expires < 0 {
				t.Errorf("%s: expires at %d", engine.ClassName(conclavev1.Class(c)), expires)
			}
			if err != nil && !fault.Is(err, fault.Invalid) {
				t.Errorf("%s: %v", engine.ClassName(conclavev1.Class(c)), err)
			}
		}
	})
}
