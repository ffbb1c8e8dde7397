//go:build accept && linux

package compat

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"flag"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

var rewrite = flag.Bool("rewrite", false, "record the fixtures of the newest release again")

// recordFixture records the newest release. The fixtures of the others are frozen.
func recordFixture(t *testing.T) {
	of := newest()
	c := harness.New(t, harness.Options{Nodes: 1, Build: of.build()})
	n := c.Nodes[0]
	c.Init()
	c.Unseal()
	n.AwaitReady()
	restart := func() {
		n.Start()
		n.AwaitReady()
	}
	f := fixture{CA: string(c.Config().CA), Shares: c.Shares[:3], Kept: outside(t)}
	f.Kept["root"] = c.RootToken
	f.Kinds = of.declaredKinds(t) // first, because records expire during its build
	at := newWorkplace(t, of, c, of.startServices(t, of.host, nil))
	s := visit(t, n, []byte(f.CA), f.Kept, at)
	s.fill(of)
	f.Made = time.Now().UTC()
	n.Stop()
	f.Data, f.serviceState = pack(t, n.Dir), at.services.state()
	f.Home, f.Address = pack(t, c.Home()), n.Address
	var readings [2][]answer
	for i := range readings {
		restart()
		readings[i] = s.readAll()
		n.Stop()
	}
	for i, a := range readings[0] {
		b := readings[1][i]
		if a.String() != b.String() || a.Status != b.Status {
			t.Fatalf("%s answers %d, and then %s %d", a, a.Status, b, b.Status)
		}
		a.Answer = settle(a.Answer, b.Answer)
		f.Read = append(f.Read, a)
		if text := encode(t, a.Answer); strings.Contains(text, varies) {
			t.Log(a.request, text)
		}
	}
	restart()
	s.kept = maps.Clone(f.Kept)
	f.checkKinds(of, s)
	snapshot := readFile(t, filepath.Join(c.Home(), kindsSnapshot))
	f.Used = of.use(s)
	for _, a := range f.Used {
		t.Log(a.request, a.Status, encode(t, a.Answer))
	}
	if t.Failed() {
		return
	}
	f.save(t, of.file(fixtureFile))
	if err := os.WriteFile(of.file(snapshotFile), []byte(snapshot), 0o600); err != nil {
		t.Fatal(err)
	}
}

func (f *fixture) save(t testing.TB, file string) {
	var b bytes.Buffer
	z, err := gzip.NewWriterLevel(&b, gzip.BestCompression)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(json.NewEncoder(z).Encode(f), z.Close(), os.WriteFile(file, b.Bytes(), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// fill makes the contents.
func (s *site) fill(r release) {
	s.Helper()
	s.services.keep(s.kept)
	shares := strings.Join(s.cluster.Shares[:3], "\n") + "\n"
	if err := os.WriteFile(filepath.Join(s.cluster.Home(), "shares"), []byte(shares), 0o600); err != nil {
		s.Fatal(err)
	}
	s.play(r.lines(s, "contents.txt"))
	der, err := base64.StdEncoding.DecodeString(s.kept["web_certificate"])
	if err != nil {
		s.Fatal(err)
	}
	s.kept["web.pem"] = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

// pack returns an archive of a directory, without the files that a node creates at each start.
func pack(t *testing.T, dir string) []byte {
	b, err := exec.Command("tar", "-c", "-C", dir, "--exclude=./lock", "--exclude=./reserve", "--exclude=*.sock", "--owner=0", "--group=0", ".").Output()
	if err != nil {
		t.Fatal(err)
	}
	return b
}
