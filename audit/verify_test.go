package audit

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"math/bits"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// victim is a log of 40 events in several files, as lines of all files in their order, and a
// checkpoint of its end.
type victim struct {
	dir   string
	files []string
	lines [][]string // by file
	first []uint64   // numbers of the files' first records
	head  Checkpoint
}

// span is a range of records, the last included.
type span struct{ from, to uint64 }

func (v *victim) at(file, line int) span {
	n := v.first[file] + uint64(line)
	return span{n, n}
}

func newVictim(t testing.TB, node string, events int) *victim {
	v := &victim{dir: t.TempDir()}
	l := open(t, Options{Dir: v.dir, Node: node, SegmentBytes: 1500})
	add(t, l, 0, events)
	v.head = l.Head()
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	v.files = must(segments(v.dir))(t)
	for _, path := range v.files {
		lines := strings.SplitAfter(string(must(os.ReadFile(path))(t)), "\n")
		v.lines = append(v.lines, lines[:len(lines)-1])
		first, _ := segmentFirst(path)
		v.first = append(v.first, first)
	}
	return v
}

func (v *victim) save(t testing.TB) {
	t.Helper()
	for i, path := range v.files {
		if v.lines[i] == nil {
			_ = os.Remove(path)
		} else if err := os.WriteFile(path, []byte(strings.Join(v.lines[i], "")), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// resealed returns the line with the sum that belongs to it, as a forger would write it.
func resealed(line string) string {
	p, _ := parsePlace([]byte(strings.TrimSuffix(line, "\n")))
	sum := linkTo(tlog.RecordHash(p.leaf))
	return string(p.leaf) + sumMember + string(sum[:]) + lineEnd + "\n"
}

// rewrite makes the log again from its lines with all that depends on others, as somebody with our
// source would.
func (v *victim) rewrite() {
	c := chain{node: "n1", last: linkTo([32]byte{})}
	for i := range v.lines {
		for j, line := range v.lines[i] {
			body, _, _ := strings.Cut(line, nodeMember)
			if h, _, err := parseHeader([]byte(line)); err == nil {
				body = string(appendHeader(nil, h.Time, h.Cluster, &c.tree))
			}
			v.lines[i][j] = string(c.seal([]byte("\x00" + body))[1:])
		}
	}
}

// Whatever is done to the files, the first bad record is named (FAULTS C.2 case 78).
func TestVerifyFindsTampering(t *testing.T) {
	t.Parallel()
	other := newVictim(t, "n2", 40)
	edit := func(line *string) { *line = strings.Replace(*line, "data/a", "data/b", 1) }
	type tampering func(v *victim) span
	// What can be seen in the files alone.
	evident := map[string]tampering{
		"a record altered": func(v *victim) span { edit(&v.lines[1][3]); return v.at(1, 3) },
		"a record altered and its sum mended": func(v *victim) span {
			edit(&v.lines[1][3])
			v.lines[1][3] = resealed(v.lines[1][3])
			return v.at(1, 3)
		},
		"the first line altered": func(v *victim) span {
			v.lines[0][0] = strings.Replace(v.lines[0][0], `"time":"2`, `"time":"3`, 1)
			return v.at(0, 0)
		},
		"the account in a header altered": func(v *victim) span {
			before, after, _ := strings.Cut(v.lines[1][0], `["`)
			v.lines[1][0] = resealed(before + `["AAAA` + after[4:])
			return v.at(1, 0)
		},
		"a record dropped":  func(v *victim) span { v.lines[1] = slices.Delete(v.lines[1], 3, 4); return v.at(1, 3) },
		"a record repeated": func(v *victim) span { v.lines[1] = slices.Insert(v.lines[1], 4, v.lines[1][3]); return v.at(1, 4) },
		"an empty line":     func(v *victim) span { v.lines[1] = slices.Insert(v.lines[1], 4, "\n"); return v.at(1, 4) },
		"a record made up": func(v *victim) span {
			v.lines[1] = slices.Insert(v.lines[1], 4, string(appendRecord(nil, event(7)))+"}\n")
			return v.at(1, 4)
		},
		"two records swapped":      func(v *victim) span { l := v.lines[1]; l[3], l[4] = l[4], l[3]; return v.at(1, 3) },
		"two files swapped":        func(v *victim) span { v.lines[1], v.lines[2] = v.lines[2], v.lines[1]; return v.at(1, 0) },
		"a file dropped":           func(v *victim) span { v.lines[1] = nil; return v.at(1, 0) },
		"the first file dropped":   func(v *victim) span { v.lines[0] = nil; return span{0, v.first[1] - 1} },
		"a file cut between lines": func(v *victim) span { v.lines[0] = v.lines[0][:3]; return v.at(0, 3) },
		"a file cut in a line":     func(v *victim) span { v.lines[0] = append(v.lines[0][:3], v.lines[0][3][:40]); return v.at(0, 3) },
		"a file emptied":           func(v *victim) span { v.lines[1] = []string{}; return v.at(1, 0) },
		"a record of another node": func(v *victim) span { v.lines[1][3] = other.lines[1][3]; return v.at(1, 3) },
		"a file of another node":   func(v *victim) span { v.lines[1] = other.lines[1]; return v.at(1, 0) },
		"the end of another node":  func(v *victim) span { copy(v.lines[2:], other.lines[2:]); return v.at(2, 0) },
	}
	// What somebody has done who can write all files and knows how.
	perfect := map[string]tampering{
		"the log of another node": func(v *victim) span { v.lines = other.lines; return v.at(0, 0) },
		"the end cut off": func(v *victim) span {
			last := len(v.lines) - 1
			v.lines[last] = v.lines[last][:1]
			return span{v.first[last] + 1, v.head.Size - 1}
		},
		"the last file dropped": func(v *victim) span {
			last := len(v.lines) - 1
			v.lines[last] = nil
			return span{v.first[last], v.head.Size - 1}
		},
		"everything rewritten": func(v *victim) span { edit(&v.lines[1][3]); v.rewrite(); return span{0, v.head.Size - 1} },
	}
	check := func(t *testing.T, c tampering, seen bool) {
		v := newVictim(t, "n1", 40)
		want := c(v)
		v.save(t)
		for _, checkpoint := range []*Checkpoint{nil, &v.head} {
			report, err := Verify(v.dir, checkpoint)
			switch bad := report.Bad; {
			case err != nil:
				t.Fatal(err)
			case bad == nil && (seen || checkpoint != nil):
				t.Errorf("nothing is found, with a checkpoint: %t", checkpoint != nil)
			case bad != nil && !seen && checkpoint == nil:
				t.Errorf("a perfect forgery is found without a checkpoint: %v", bad)
			case bad != nil && (span{bad.Record, bad.Upto}) != want:
				t.Errorf("want records %v, found %v", want, bad)
			}
		}
	}
	for name, c := range evident {
		t.Run(name, func(t *testing.T) { check(t, c, true) })
	}
	for name, c := range perfect {
		t.Run(name, func(t *testing.T) { check(t, c, false) })
	}
}

// Every single byte counts.
func TestVerifyFindsEveryFlippedBit(t *testing.T) {
	t.Parallel()
	v := newVictim(t, "n1", 8)
	for f, path := range v.files {
		text := must(os.ReadFile(path))(t)
		for i := range text {
			changed := slices.Clone(text)
			changed[i] ^= 1 << (i % 8)
			if err := os.WriteFile(path, changed, 0o600); err != nil {
				t.Fatal(err)
			}
			want := v.at(f, bytes.Count(text[:i], []byte("\n")))
			report, err := Verify(v.dir, &v.head)
			if fault.Is(err, fault.Precondition) && i == len(`{"format":`) {
				continue // It says that it is of a newer format.
			}
			if err != nil || report.Bad == nil || report.Bad.Record != want.from {
				t.Fatalf("byte %d of %s is wrong, in record %d: %v, %v", i, path, want.from, report.Bad, err)
			}
		}
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// Several checkpoints narrow a perfect forgery down.
func TestCheckpointsNarrowDown(t *testing.T) {
	t.Parallel()
	v := newVictim(t, "n1", 40)
	var points []*Checkpoint
	c := chain{node: "n1"}
	for _, line := range slices.Concat(v.lines...) {
		p, _ := parsePlace([]byte(strings.TrimSuffix(line, "\n")))
		c.tree.add(tlog.RecordHash(p.leaf))
		if c.tree.size%10 == 0 {
			points = append(points, &Checkpoint{Node: "n1", Size: c.tree.size, Root: c.tree.root()})
		}
	}
	slices.Reverse(points)
	at := v.at(2, 3).from
	v.lines[2][3] = strings.Replace(v.lines[2][3], "data/a", "data/b", 1)
	v.rewrite()
	v.save(t)
	report, err := Verify(v.dir, points...)
	if err != nil || report.Bad == nil || report.Bad.Record != at/10*10 || report.Bad.Upto != at/10*10+9 {
		t.Errorf("record %d was altered: %v, %v", at, report.Bad, err)
	}
}

// A single file stands for itself, on the word of its header; a checkpoint proves that too.
func TestVerifyOneFile(t *testing.T) {
	t.Parallel()
	v := newVictim(t, "n1", 40)
	last := len(v.files) - 1
	report, err := Verify(v.files[last])
	if err != nil || report.Bad != nil || report.First != v.first[last] || report.Proven != 0 {
		t.Errorf("the last file alone: %+v, %v", report, err)
	}
	if report, err = Verify(v.files[last], &v.head); err != nil || report.Bad != nil || report.Proven != v.head.Size {
		t.Errorf("the last file with a checkpoint: %+v, %v", report, err)
	}
	if report, err = Verify(v.files[1], &v.head); err != nil || report.Bad == nil || report.Bad.Record != v.first[2] {
		t.Errorf("a file that ends before the checkpoint: %+v, %v", report, err)
	}
	old := &Checkpoint{Node: "n1", Size: 1}
	if report, err = Verify(v.files[1], old); err != nil || report.Bad != nil || report.Proven != 0 {
		t.Errorf("a file that begins after the checkpoint: %+v, %v", report, err)
	}
	for _, path := range []string{t.TempDir(), filepath.Join(v.dir, "none"), os.Args[0]} {
		if _, err := Verify(path); err == nil {
			t.Errorf("%s verifies", path)
		}
	}
}

// The first file that is left was refused before anybody looked at the checkpoints, so a log
// without its oldest files never verified again.
func TestVerifyAfterOldFilesWereMoved(t *testing.T) {
	t.Parallel()
	v := newVictim(t, "n1", 40)
	archive := t.TempDir()
	for _, file := range v.files[:2] {
		if err := os.Rename(file, filepath.Join(archive, filepath.Base(file))); err != nil {
			t.Fatal(err)
		}
	}
	moved, err := Verify(archive)
	if err != nil || moved.Bad != nil {
		t.Fatal(moved.Bad, err)
	}
	if report, err := Verify(v.dir, &moved.Head, &v.head); err != nil || report.Bad != nil || report.Proven != v.head.Size {
		t.Errorf("with the checkpoint of the files that were moved: %+v, %v", report, err)
	}
	other := moved.Head
	other.Root[0]++
	for name, c := range map[string]*Checkpoint{"nothing": nil, "a checkpoint of the end": &v.head, "a checkpoint of something else": &other} {
		if report, err := Verify(v.dir, c); err != nil || report.Bad == nil {
			t.Errorf("%s proves files that are not there: %+v, %v", name, report, err)
		}
	}
}

func TestCheckpointAsText(t *testing.T) {
	t.Parallel()
	c := newVictim(t, "n1", 5).head
	c.Time = c.Time.Truncate(1000)
	ec := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
	public, ed, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	signed := must(c.Sign(func(digest []byte) ([]byte, error) { return ecdsa.SignASN1(rand.Reader, ec, digest) }))(t)
	byOther := must(c.Sign(func(digest []byte) ([]byte, error) { return ed25519.Sign(ed, digest), nil }))(t)
	verify, verifyOther := must(VerifyKey(&ec.PublicKey))(t), must(VerifyKey(public))(t)
	for name, x := range map[string]struct {
		text   []byte
		verify func(digest, signature []byte) error
		good   bool
	}{
		"signed":                      {signed, verify, true},
		"signed with Ed25519":         {byOther, verifyOther, true},
		"signature not asked for":     {signed, nil, true},
		"not signed nor asked for":    {[]byte(c.Text()), nil, true},
		"not signed":                  {[]byte(c.Text()), verify, false},
		"signed by another key":       {byOther, verify, false},
		"changed after it was signed": {bytes.Replace(signed, []byte("\n6\n"), []byte("\n5\n"), 1), verify, false},
		"something else":              {[]byte("secret\n"), nil, false},
		"another log's":               {[]byte("sum.golang.org/x\n6\n" + c.Root.String() + "\ntime 2026-12-17T05:55:01Z\n"), nil, false},
	} {
		got, err := ParseCheckpoint(x.text, x.verify)
		if !x.good {
			if !fault.Is(err, fault.Invalid) {
				t.Errorf("%s: %v, %v", name, got, err)
			}
			continue
		}
		if err != nil || !cmp.Equal(&c, got) {
			t.Errorf("%s: %v, %s", name, err, cmp.Diff(&c, got))
		}
	}
	if _, err := VerifyKey("no key"); !fault.Is(err, fault.Invalid) {
		t.Errorf("a key of another kind: %v", err)
	}
}

// FuzzHeader gives each input the sum that it needs to get past the first check.
func FuzzHeader(f *testing.F) {
	for _, lines := range newVictim(f, "n1", 12).lines {
		f.Add([]byte(lines[0]))
	}
	f.Add([]byte(`{"format":1,"tree":null,"node":"a","n":0,"prev":"AAAAAAAAAAAAAAAA","sum":"AAAAAAAAAAAAAAAA"}`))
	f.Fuzz(func(t *testing.T, line []byte) {
		line, _, _ = bytes.Cut(line, []byte("\n"))
		if _, ok := parsePlace(line); ok {
			line = []byte(strings.TrimSuffix(resealed(string(line)), "\n"))
		}
		h, before, err := parseHeader(line)
		if err != nil {
			return
		}
		before.tree.root()
		if before.follow(line) == nil && (before.tree.size != h.N+1 || !before.tree.sound()) {
			t.Fatalf("after %s the tree has %d records and %d hashes", line, before.tree.size, len(before.tree.edge))
		}
	})
}

// FuzzLine expects that what is taken for a line of a log is just what a log writes.
func FuzzLine(f *testing.F) {
	for _, line := range newVictim(f, "n1", 4).lines[0] {
		f.Add([]byte(strings.TrimSuffix(line, "\n")))
	}
	f.Fuzz(func(t *testing.T, line []byte) {
		p, ok := parsePlace(line)
		if !ok || p.n == 0 {
			return
		}
		c := chain{node: p.node, tree: tree{size: p.n, edge: make([]tlog.Hash, bits.OnesCount64(p.n))}, last: p.prev}
		body := p.leaf[:bytes.LastIndex(p.leaf, []byte(nodeMember))]
		if again := c.seal(append([]byte{0}, body...)); string(again[1:]) != resealed(string(line)) {
			t.Fatalf("%s was taken, but a log writes %s", line, again[1:])
		}
	})
}
