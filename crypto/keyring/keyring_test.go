package keyring

import (
	"bytes"
	"encoding/hex"
	"strings"
	"sync"
	"testing"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func root(b byte) *secret.Bytes { return secret.Own(bytes.Repeat([]byte{b}, keySize)) }

func fixed(terms int) *Keyring {
	keys := make([]byte, 0, (terms+1)*keySize)
	for i := range terms + 1 {
		keys = append(keys, bytes.Repeat([]byte{byte(i + 1)}, keySize)...)
	}
	return &Keyring{"c1", secret.Own(keys), false}
}

func mustOpen(t *testing.T, n *Namespace, name, sealed []byte, want string) {
	t.Helper()
	got, err := n.Open(name, sealed)
	if err != nil || string(got) != want {
		t.Errorf("opened %q, %v; want %q", got, err, want)
	}
}

func mustRefuse(t *testing.T, what string, n *Namespace, name, sealed []byte) {
	t.Helper()
	if got, err := n.Open(name, sealed); !fault.Is(err, fault.Internal) {
		t.Errorf("%s: opened %q, %v; want an internal error", what, got, err)
	}
}

// These values are on disks: a change of them is a new format.
func TestStoredFormats(t *testing.T) {
	t.Parallel()
	k := fixed(2)
	n := k.Namespace("team")
	name := n.Name("secret/data/app")
	if got, want := hex.EncodeToString(name[:]), wantName; got != want {
		t.Errorf("name %s, want %s", got, want)
	}
	sealed, _ := hex.DecodeString(wantSealed)
	mustOpen(t, n, name[:], sealed, "value")
	if got := hex.EncodeToString(k.Derive(AuditHashes).Expose()); got != wantPurpose {
		t.Errorf("purpose key %s, want %s", got, wantPurpose)
	}
	wrapped, _ := hex.DecodeString(wantWrapped)
	u, err := Unwrap(root(7), "c1", wrapped)
	if err != nil || !u.keys.Equal(k.keys) {
		t.Errorf("the stored keyring opens otherwise: %v", err)
	}
}

func TestSealBindsItsPlace(t *testing.T) {
	t.Parallel()
	k := New("c1")
	n := k.Namespace("a")
	sealed := n.Seal([]byte("name"), []byte("value"))
	mustOpen(t, n, []byte("name"), sealed, "value")
	mustOpen(t, k.Namespace("a"), []byte("name"), sealed, "value")

	mustRefuse(t, "other name", n, []byte("nama"), sealed)
	mustRefuse(t, "other namespace", k.Namespace("b"), []byte("name"), sealed)
	mustRefuse(t, "root namespace", k.Namespace(""), []byte("name"), sealed)
	other := &Keyring{"c2", secret.Copy(k.keys.Expose()), false}
	mustRefuse(t, "other cluster with the same keys", other.Namespace("a"), []byte("name"), sealed)
	mustRefuse(t, "other keyring", New("c1").Namespace("a"), []byte("name"), sealed)
	mustRefuse(t, "part of the name moved to the namespace", k.Namespace("an"), []byte("ame"), sealed)
	for bit := range 8 * len(sealed) {
		altered := bytes.Clone(sealed)
		altered[bit/8] ^= 1 << (bit % 8)
		mustRefuse(t, "altered bit", k.Rotate().Namespace("a"), []byte("name"), altered)
	}
	for i := range sealed {
		mustRefuse(t, "cut short", n, []byte("name"), sealed[:i])
	}
}

func TestEqualValuesSealDifferently(t *testing.T) {
	t.Parallel()
	n := New("c1").Namespace("")
	if a, b := n.Seal(nil, []byte("v")), n.Seal(nil, []byte("v")); bytes.Equal(a, b) {
		t.Error("the same sealed value twice")
	}
	mustOpen(t, n, nil, n.Seal(nil, nil), "")
}

func TestRotation(t *testing.T) {
	t.Parallel()
	k1 := New("c1")
	k2 := k1.Rotate()
	if k1.Term() != 1 || k2.Term() != 2 {
		t.Errorf("terms %d and %d, want 1 and 2", k1.Term(), k2.Term())
	}
	n1, n2 := k1.Namespace("x"), k2.Namespace("x")
	if n1.Name("a/b") != n2.Name("a/b") {
		t.Error("rotation changed a name")
	}
	if !k1.Derive(TokenNames).Equal(k2.Derive(TokenNames)) {
		t.Error("rotation changed a derived key")
	}
	old, fresh := n1.Seal([]byte("n"), []byte("v")), n2.Seal([]byte("n"), []byte("v"))
	k1.Wipe()
	mustOpen(t, n2, []byte("n"), old, "v")
	mustOpen(t, k2.Namespace("x"), []byte("n"), fresh, "v")
	mustRefuse(t, "newer term", n1, []byte("n"), fresh)
	relabelled := bytes.Clone(fresh)
	relabelled[headerSize-1] = 1
	mustRefuse(t, "relabelled term", n2, []byte("n"), relabelled)
}

func TestNames(t *testing.T) {
	t.Parallel()
	k := New("c1")
	n := k.Namespace("x")
	seen := map[[NameSize]byte]string{}
	for _, path := range []string{"", "/", "//", "a", "a/", "/a", "a//", "a/b", "ab", "a/b/c", "a/bc", "b/a", "A", "a\x00", "a/b/"} {
		name := n.Name(path)
		if before, ok := seen[name]; ok {
			t.Errorf("%q and %q have one name", before, path)
		}
		seen[name] = path
		if name != k.Namespace("x").Name(path) {
			t.Errorf("%q: another name in the same namespace", path)
		}
		if name == k.Namespace("y").Name(path) || name == New("c1").Namespace("x").Name(path) {
			t.Errorf("%q: the same name elsewhere", path)
		}
	}
}

// By G6. It fails with the cure "sealing" off, as the leak scan over a node's disk must.
func TestNothingIsReadable(t *testing.T) {
	t.Parallel()
	n := New("c1").Namespace("x")
	name := n.Name("secret/data/canary-path")
	sealed := n.Seal(name[:], []byte("canary-value"))
	if bytes.Contains(name[:], []byte("canary")) || bytes.Contains(sealed, []byte("canary")) {
		t.Errorf("a disk would show name %q or value %q", name, sealed)
	}
}

func TestWrap(t *testing.T) {
	t.Parallel()
	k := New("c1").Rotate().Rotate()
	wrapped, err := k.Wrap(root(1))
	if err != nil {
		t.Fatal(err)
	}
	u, err := Unwrap(root(1), "c1", wrapped)
	if err != nil || u.Term() != 3 || !u.keys.Equal(k.keys) {
		t.Fatalf("unwrapped otherwise: %v", err)
	}
	refuse := func(what string, r *secret.Bytes, cluster string, w []byte, kind fault.Kind) {
		t.Helper()
		if _, err := Unwrap(r, cluster, w); !fault.Is(err, kind) {
			t.Errorf("%s: %v, want %v", what, err, kind)
		}
	}
	refuse("other root key", root(2), "c1", wrapped, fault.Invalid)
	refuse("no root key", secret.Own(nil), "c1", wrapped, fault.Invalid)
	refuse("other cluster", root(1), "c2", wrapped, fault.Invalid)
	refuse("empty", root(1), "c1", nil, fault.Invalid)
	refuse("cut short", root(1), "c1", wrapped[:20], fault.Invalid)
	refuse("newer format", root(1), "c1", append([]byte{3}, wrapped[1:]...), fault.Precondition)
	for i := 1; i < len(wrapped); i++ {
		altered := bytes.Clone(wrapped)
		altered[i] ^= 1
		refuse("altered", root(1), "c1", altered, fault.Invalid)
	}
	if _, err := k.Wrap(secret.Own([]byte("short"))); !fault.Is(err, fault.Invalid) {
		t.Errorf("wrapped under a short root key: %v", err)
	}
}

func TestPurposesDiffer(t *testing.T) {
	t.Parallel()
	k := New("c1")
	a, b := k.Derive(TokenNames), k.Derive(PeerProofs)
	if a.Len() != 32 || a.Equal(b) || a.Equal(New("c1").Derive(TokenNames)) {
		t.Error("derived keys are not their own")
	}
}

func TestWipedKeyringSealsNothing(t *testing.T) {
	t.Parallel()
	k := New("c1")
	n := k.Namespace("")
	k.Wipe()
	mustOpen(t, n, nil, n.Seal(nil, []byte("in flight")), "in flight")
	for name, use := range map[string]func(){
		"Namespace": func() { k.Namespace("") },
		"Rotate":    func() { k.Rotate() },
		"Derive":    func() { k.Derive(TokenNames) },
		"Wrap":      func() { _, _ = k.Wrap(root(1)) },
	} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%s worked after Wipe", name)
				}
			}()
			use()
		}()
	}
}

func TestManyGoroutines(t *testing.T) {
	t.Parallel()
	n := New("c1").Namespace("x")
	want := n.Name("a/b")
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for i := range 200 {
				value := strings.Repeat("v", i)
				mustOpen(t, n, want[:], n.Seal(want[:], []byte(value)), value)
				if n.Name("a/b") != want {
					t.Error("a name changed")
				}
			}
		})
	}
	wg.Wait()
}

func FuzzOpen(f *testing.F) {
	n := fixed(2).Namespace("team")
	name := n.Name("secret/data/app")
	valid, _ := hex.DecodeString(wantSealed)
	f.Add(valid)
	f.Add([]byte{})
	f.Add(valid[:headerSize])
	f.Fuzz(func(t *testing.T, sealed []byte) {
		if got, err := n.Open(name[:], sealed); err == nil && !bytes.Equal(sealed, valid) {
			t.Errorf("opened a forgery: %q", got)
		}
	})
}

func FuzzUnwrap(f *testing.F) {
	valid, _ := hex.DecodeString(wantWrapped)
	f.Add(valid)
	f.Add([]byte{wrapFormat})
	f.Fuzz(func(t *testing.T, wrapped []byte) {
		if _, err := Unwrap(root(7), "c1", wrapped); err == nil && !bytes.Equal(wrapped, valid) {
			t.Error("unwrapped a forgery")
		}
	})
}

func BenchmarkName(b *testing.B) {
	n := New("c1").Namespace("")
	b.ReportAllocs()
	for b.Loop() {
		n.Name("secret/data/team/app")
	}
}

func BenchmarkSeal(b *testing.B) {
	n := New("c1").Namespace("")
	name, value := n.Name("secret/data/team/app"), make([]byte, 256)
	b.ReportAllocs()
	for b.Loop() {
		n.Seal(name[:], value)
	}
}

func BenchmarkOpen(b *testing.B) {
	n := New("c1").Namespace("")
	name := n.Name("secret/data/team/app")
	sealed := n.Seal(name[:], make([]byte, 256))
	b.ReportAllocs()
	for b.Loop() {
		if _, err := n.Open(name[:], sealed); err != nil {
			b.Fatal(err)
		}
	}
}
