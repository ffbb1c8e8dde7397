package keyfile

import (
	"encoding/base64"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/seal"
	"github.com/conclave-secrets/conclave/seal/sealtest"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	key := string(sealtest.Random())
	public := sealtest.File(t, key)
	if err := os.Chmod(public, 0o604); err != nil {
		t.Fatal(err)
	}
	sealtest.Run(t, sealtest.Subject{
		Working: Seal{Path: sealtest.File(t, key)}, OtherKey: Seal{Path: sealtest.File(t, string(sealtest.Random()))},
		Denied: Seal{Path: public}, Unavailable: Seal{Path: filepath.Join(t.TempDir(), "missing")},
	})
}

func TestFormsOfTheKey(t *testing.T) {
	t.Parallel()
	key := sealtest.Random()
	key[0], key[31] = ' ', '\n' // a raw key is not trimmed
	wrapped, err := Seal{Path: sealtest.File(t, string(key))}.Wrap(t.Context(), secret.Own(sealtest.Random()), sealtest.Binding)
	if err != nil {
		t.Fatal(err)
	}
	inHex, inBase64, utf16 := hex.EncodeToString(key), base64.StdEncoding.EncodeToString(key), "\xff\xfe"
	for _, c := range inHex + "\r\n" {
		utf16 += string(c) + "\x00"
	}
	for i, text := range []string{inHex, inHex + "\n", "\ufeff" + strings.ToUpper(inHex) + "\r\n", inBase64, inBase64 + "\r\n", utf16} {
		if _, err := (Seal{Path: sealtest.File(t, text)}).Unwrap(t.Context(), wrapped, sealtest.Binding); err != nil {
			t.Errorf("form %d: %v", i, err)
		}
	}
	for i, text := range []string{"", inHex[:32], inHex[:31] + "\n", inHex + "00", string(key) + "\n", string(make([]byte, 32)), strings.Repeat(inHex, 100)} {
		if _, err := seal.RoundTrip(t.Context(), Seal{Path: sealtest.File(t, text)}, sealtest.Binding); err == nil || !strings.Contains(err.Error(), "32 random bytes") {
			t.Errorf("invalid form %d: %v", i, err)
		}
	}
}

func TestPlacesOfTheKey(t *testing.T) {
	t.Parallel()
	path, dir := sealtest.File(t, string(sealtest.Random())), t.TempDir()
	link, pipe := filepath.Join(dir, "link"), filepath.Join(dir, "pipe")
	// A Kubernetes Secret is a link to a file that the pod's group can read.
	if err := errors.Join(os.Symlink(path, link), os.Chmod(path, 0o440), syscall.Mkfifo(pipe, 0o600)); err != nil {
		t.Fatal(err)
	}
	for s, want := range map[Seal]string{
		{Path: link, DataDir: t.TempDir()}:        "",
		{Path: link, DataDir: filepath.Dir(path)}: "inside data_dir",
		{Path: pipe}: "not a regular file",
	} {
		if _, err := seal.RoundTrip(t.Context(), s, sealtest.Binding); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", s, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(strings.Repeat("0f1e", 16)))
	f.Fuzz(func(t *testing.T, content []byte) {
		if key := parse(content); key != nil && len(key) != seal.KeySize {
			t.Errorf("a key of %d bytes", len(key))
		}
	})
}
