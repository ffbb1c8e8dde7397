package package_test

import (
	"bytes"
	"compress/gzip"
	"errors"
	"flag"
	"io"
	"os"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
)

var rewrite = flag.Bool("rewrite", false, "remove machine paths from the CPU profile")

const (
	profileFile = "conclave.pgo"
	// stringTable is the field of pprof's Profile message that holds all of its text.
	stringTable = 6
)

// A profile names the executable and the libraries of the process that it was taken from.
func TestProfileHasNoMachinePaths(t *testing.T) {
	t.Parallel()
	var cleaned []byte
	var paths, functions int
	for rest := readProfile(t); len(rest) > 0; {
		number, kind, n := protowire.ConsumeField(rest)
		if n < 0 {
			t.Fatal(protowire.ParseError(n))
		}
		field := rest[:n]
		if rest = rest[n:]; number == stringTable {
			text, _ := protowire.ConsumeBytes(field[protowire.SizeTag(number):])
			if bytes.HasPrefix(text, []byte("/")) {
				paths++
				field = protowire.AppendString(protowire.AppendTag(nil, number, kind), "conclave")
			} else if bytes.HasPrefix(text, []byte("github.com/conclave-secrets/conclave/core.")) {
				functions++
			}
		}
		cleaned = append(cleaned, field...)
	}
	switch {
	case functions == 0:
		t.Error("the profile is not that of a node under load")
	case *rewrite:
		writeProfile(t, cleaned)
	case paths > 0:
		t.Errorf("the profile has %d absolute paths; run this test with -rewrite", paths)
	}
}

func readProfile(t *testing.T) []byte {
	compressed, err := os.ReadFile(profileFile)
	if err != nil {
		t.Fatal(err)
	}
	r, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		t.Fatal(err)
	}
	profile, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return profile
}

func writeProfile(t *testing.T, profile []byte) {
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, err := w.Write(profile)
	if err := errors.Join(err, w.Close(), os.WriteFile(profileFile, compressed.Bytes(), 0o644)); err != nil {
		t.Fatal(err)
	}
}
