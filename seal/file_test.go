package seal_test

import (
	"bytes"
	"encoding/base64"
	"os"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/seal"
	"github.com/conclave-secrets/conclave/seal/keyfile"
	"github.com/conclave-secrets/conclave/seal/sealtest"
)

// counting returns the bytes from a number on.
func counting(from byte) []byte {
	b := make([]byte, seal.KeySize)
	for i := range b {
		b[i] = from + byte(i)
	}
	return b
}

func golden(t testing.TB) []byte {
	data, err := os.ReadFile("testdata/file-format-1.json")
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// A node that cannot read its file after an upgrade needs the key holders.
func TestFilesOfEarlierVersionsOpen(t *testing.T) {
	t.Parallel()
	f, err := seal.ParseFile(golden(t), sealtest.Binding)
	if err != nil {
		t.Fatal(err)
	}
	root, err := f.Open(t.Context(), keyfile.Seal{Path: sealtest.File(t, string(counting(0)))})
	if err != nil || !bytes.Equal(root.Expose(), counting(100)) {
		t.Errorf("the file does not open: %v", err)
	}
	// The other types store this in the ciphertext of their service.
	attached := sealtest.Binding.Attach(secret.Own(counting(0)))
	if got := base64.StdEncoding.EncodeToString(attached[seal.KeySize:]); got != "Zz4jvo2wF7ITs1xMTR1Q8a2DsSYkq2vPLYN7KGeKnVA=" {
		t.Errorf("the binding has changed to %s", got)
	}
}

func TestAlteredFilesAreRejected(t *testing.T) {
	t.Parallel()
	text, b := string(golden(t)), sealtest.Binding
	for _, c := range []struct {
		data    string
		binding seal.Binding
		want    string
	}{
		{"", b, "damaged"},
		{text[:len(text)/2], b, "damaged"},
		{text + text, b, "damaged"},
		{strings.Replace(text, `"generation":1`, `"generation":2`, 1), b, "damaged"},
		{strings.Replace(text, `"node":"n1"`, `"node":"n2"`, 1), seal.Binding{Cluster: b.Cluster, Node: "n2", Seal: b.Seal}, "damaged"},
		{strings.Replace(text, `{`, `{"public_key":"AAAA",`, 1), b, "damaged"},
		{strings.Replace(text, `"format":1`, `"format":2,"new":true`, 1), b, "newer version"},
		{text, seal.Binding{Cluster: "other", Node: b.Node, Seal: b.Seal}, "another cluster"},
		{text, seal.Binding{Cluster: b.Cluster, Node: "n2", Seal: b.Seal}, "another node"},
	} {
		if _, err := seal.ParseFile([]byte(c.data), c.binding); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.60q: got %v, want %q", c.data, err, c.want)
		}
	}
	// The checksum has no key, so the encryption must detect the same.
	key := keyfile.Seal{Path: sealtest.File(t, string(counting(0)))}
	for i, alter := range []func(*seal.File){
		func(f *seal.File) { f.Generation++ },
		func(f *seal.File) { f.Key = "other" },
		func(f *seal.File) { f.Version = "other" },
		func(f *seal.File) { f.RootKey[len(f.RootKey)-1] ^= 1 },
	} {
		f, _ := seal.ParseFile([]byte(text), b)
		alter(f)
		if _, err := f.Open(t.Context(), key); err == nil {
			t.Errorf("change %d is not detected", i)
		}
	}
}

func TestSeedProtectsOneRootKey(t *testing.T) {
	t.Parallel()
	seed, err := seal.NewSeed(t.Context(), keyfile.Seal{Path: sealtest.File(t, string(sealtest.Random()))}, sealtest.Binding)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := seed.Protect(secret.Own(sealtest.Random()), 1); err != nil {
		t.Fatal(err)
	}
	if _, err := seed.Protect(secret.Own(sealtest.Random()), 2); err == nil {
		t.Error("a seed has protected a second root key")
	}
}

func FuzzParseFile(f *testing.F) {
	f.Add(golden(f))
	f.Fuzz(func(t *testing.T, data []byte) {
		if file, err := seal.ParseFile(data, sealtest.Binding); err == nil && file.Binding != sealtest.Binding {
			t.Errorf("accepted a file for %v", file.Binding)
		}
	})
}
