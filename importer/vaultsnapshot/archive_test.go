package vaultsnapshot_test

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/importer/vaultsnapshot"
	"github.com/conclave-secrets/conclave/importer/vaultsnapshot/snapshottest"
)

// recording is a snapshot of Vault 2.0.1. To record it again, run
// `go test -tags accept ./e2e/vaultimport -run TestSnapshotReplaces -rewrite`.
type recording struct {
	file    []byte
	keys    []string
	entries snapshottest.Entries
	options vaultsnapshot.Options
}

func recorded(t testing.TB) *recording {
	file, err := os.ReadFile("testdata/vault.snap")
	check(t, err)
	text, err := os.ReadFile("testdata/shares.txt")
	check(t, err)
	archive, err := vaultsnapshot.Read(bytes.NewReader(file))
	check(t, err)
	keys := strings.Fields(string(text))
	return &recording{file, keys, snapshottest.Decrypt(t, file, keys), vaultsnapshot.Options{Now: archive.Time, Tokens: true}}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func open(t *testing.T, file []byte, keys ...string) error {
	archive, err := vaultsnapshot.Read(bytes.NewReader(file))
	if err != nil {
		return err
	}
	var seal vaultsnapshot.UnsealKeys
	for _, key := range keys {
		if err := seal.Add([]byte(key)); err != nil {
			return err
		}
	}
	storage, err := archive.Unseal(t.Context(), &seal)
	if err == nil {
		_, err = vaultsnapshot.Load(storage, vaultsnapshot.Options{Now: archive.Time, Tokens: true})
	}
	return err
}

func TestUnsealKeys(t *testing.T) {
	r := recorded(t)
	raw, err := base64.StdEncoding.DecodeString(r.keys[0])
	check(t, err)
	check(t, open(t, r.file, r.keys[len(r.keys)-3:]...))
	check(t, open(t, r.file, "Unseal Key 3: "+r.keys[2], `"`+r.keys[1]+`",`, hex.EncodeToString(raw)))
	wantError(t, open(t, r.file, r.keys[:2]...), "do not decrypt")
	wantError(t, open(t, r.file, r.keys[0], hex.EncodeToString(raw)), "already entered")
	wantError(t, open(t, r.file, r.keys[0][:40]), "not an unseal key")
}

func TestDamagedFiles(t *testing.T) {
	r := recorded(t)
	for cut := 1; cut < len(r.file); cut += 1 + cut/4 {
		wantError(t, open(t, r.file[:cut]), "truncated")
		wantError(t, open(t, r.file[:len(r.file)-cut]), "truncated")
	}
	wantError(t, open(t, []byte(`{"errors":["permission denied"]}`)), "not a Raft snapshot")

	unzipped, err := gzip.NewReader(bytes.NewReader(r.file))
	check(t, err)
	files, err := io.ReadAll(unzipped)
	check(t, err)
	edited := func(pairs ...string) []byte {
		var file bytes.Buffer
		w := gzip.NewWriter(&file)
		_, err := strings.NewReplacer(pairs...).WriteString(w, string(files))
		check(t, errors.Join(err, w.Close()))
		return file.Bytes()
	}
	wantError(t, open(t, edited("/revoked/", "/ignored/"), r.keys...), "damaged")

	// Only the sealed checksums show an edit that also corrects the plaintext ones.
	meta, _, _ := bytes.Cut(files[512:], []byte{0})
	other := bytes.Replace(meta, []byte("bolt"), []byte("volt"), 1)
	sum := func(text []byte) string { return fmt.Sprintf("%x", sha256.Sum256(text)) }
	forged := edited(string(meta), string(other), sum(meta), sum(other))
	wantError(t, open(t, forged), "do not decrypt")
	wantError(t, open(t, forged, r.keys...), "damaged")

	// The two copies of the checksums can differ in their order.
	line := func(name string) string {
		at := bytes.Index(files, []byte("  "+name+"\n"))
		return string(files[at-64 : at+2+len(name)])
	}
	check(t, open(t, edited(line("meta.json"), line("state.bin"), line("state.bin"), line("meta.json")), r.keys...))
}

func TestUnsupportedLayoutsAreNamed(t *testing.T) {
	r := recorded(t)
	for want, edit := range map[string]func(snapshottest.Entries){
		`type "gcpckms"`:         func(e snapshottest.Entries) { e["core/seal-config"] = []byte(`{"type":"gcpckms"}`) },
		"shares of the root key": func(e snapshottest.Entries) { delete(e, "core/hsm/barrier-unseal-keys") },
		"encryption version 1":   func(e snapshottest.Entries) { e["core/mounts"][4] = 1 },
		"seal wrapping":          func(e snapshottest.Entries) { e["core/keyring"][0] = 10 },
		"namespaces":             func(e snapshottest.Entries) { e["namespaces/a/sys/policy/default"] = nil },
		"OpenBao":                func(e snapshottest.Entries) { e["core/mounts/a"] = nil },
		`"core/auth" is missing`: func(e snapshottest.Entries) { e["core/auth"] = e["core/mounts"] },
		"a single CA bundle": func(e snapshottest.Entries) {
			log := r.find(t, "legacyMigrationBundleLog", "")
			e[path.Dir(log)+"/ca_bundle"] = nil
			delete(e, log)
		},
	} {
		stored := r.entries.Encrypted()
		edit(stored)
		wantError(t, open(t, snapshottest.Pack(t, stored.State()), snapshottest.UnsealKey()), want)
	}
}

const sealBlock = `seal "transit" {
  address    = "http://127.0.0.1:1"
  mount_path = "transit/"
  key_name   = "unseal"
  token      = "canary"
  disable_renewal = false
}
`

func TestSealConfig(t *testing.T) {
	for text, token := range map[string]string{
		"ui = true\nstorage \"raft\" {\nretry_join {}\n}\n" + sealBlock:                                            "canary",
		"# seal \"transit\" {}\n" + strings.NewReplacer("{\n", "{", "\n", ",").Replace(sealBlock):                  "canary",
		strings.Replace(sealBlock, "canary", "env://TOKEN", 1):                                                     "",
		`{"seal":[{"transit":{"address":"http://127.0.0.1:1","mount_path":"t","key_name":"k","token":"canary"}}]}`: "canary",
	} {
		if seal, err := vaultsnapshot.ParseTransitSeal([]byte(text)); err != nil || seal.Token != token {
			t.Errorf("%s: %v, %v", text, seal, err)
		}
	}
	for want, edit := range map[string][2]string{
		"cannot be parsed": {`"canary"`, "hvs.canary"}, "key_name": {"key_name", "name"}, "must be a URL": {"http://", ""}, "no enabled": {"disable_renewal = false", "disabled = true"},
	} {
		_, err := vaultsnapshot.ParseTransitSeal([]byte(strings.Replace(sealBlock, edit[0], edit[1], 1)))
		if wantError(t, err, want); strings.Contains(fmt.Sprint(err), "canary") {
			t.Error("the error contains the token")
		}
	}
}

const kmsBlock = `seal "awskms" { region = "eu-west-1", endpoint = "http://127.0.0.1:1", access_key = "id", secret_key = "canary" }`

func TestKMSSealConfig(t *testing.T) {
	for want, edit := range map[string][2]string{
		"no valid region": {"eu-west-1", "a/b"}, "must be a URL": {"http:", "ftp:"}, "only one of": {`"id"`, `"env://ID"`}, `no enabled seal "awskms"`: {"awskms", "transit"},
	} {
		_, err := vaultsnapshot.ParseKMSSeal([]byte(strings.Replace(kmsBlock, edit[0], edit[1], 1)))
		wantError(t, err, want)
	}
}

func FuzzSealConfig(f *testing.F) {
	f.Add([]byte(sealBlock))
	f.Add([]byte(kmsBlock))
	f.Add([]byte(`{"seal":{"transit":{"token":null}}}`))
	f.Fuzz(func(_ *testing.T, text []byte) {
		_, _ = vaultsnapshot.ParseTransitSeal(text)
		_, _ = vaultsnapshot.ParseKMSSeal(text)
	})
}

// The input is also packed with valid checksums, which a fuzzer would not find.
func FuzzArchive(f *testing.F) {
	state := snapshottest.Entries{"core/cluster/local/info": []byte("{}")}.Encrypted().State()
	f.Add(state, snapshottest.UnsealKey())
	f.Add(snapshottest.Pack(f, state), snapshottest.UnsealKey())
	f.Fuzz(func(t *testing.T, data []byte, key string) {
		if keys := strings.Fields(key); open(t, data, keys...) == nil || open(t, snapshottest.Pack(t, data), keys...) == nil {
			t.Error("a snapshot without mounts is accepted")
		}
	})
}
