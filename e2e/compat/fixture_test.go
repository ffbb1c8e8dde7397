//go:build accept && linux

package compat

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

var rewrite = flag.String("rewrite", "", "make the fixture of the release with this `commit` again")

// fixture is what a node of the release has left: its data directory, what opens that, and what it
// answered. All of it is made up.
type fixture struct {
	Made   time.Time         `json:"made"`
	CA     string            `json:"ca"`
	Shares []string          `json:"shares"`
	Kept   map[string]string `json:"kept"`
	// Read are the answers to all that can be read, and Used those to uses.txt, which
	// follow.
	Read []answer `json:"read"`
	Used []answer `json:"used"`
	// Data is a tar archive of the data directory.
	Data []byte `json:"data"`
	// Accounts are the users of the database at the time of Data.
	Accounts []string `json:"accounts,omitempty"`
}

const fixtureFile = "fixture.json.gz"

// Data of the release mean today what they meant then. The clock of the node stands shortly after
// they were made: tokens and certificates in them end some day.
func TestDataOfTheRelease(t *testing.T) {
	t.Parallel()
	eachRelease(t, testData)
}

func testData(t *testing.T, r release) {
	if *rewrite == r.commit && !t.Run("rewrite", func(t *testing.T) { makeFixture(t, r) }) {
		return
	}
	f := r.load(t)
	var targets *services
	if r.services {
		targets = startFixtureServices(t, f.Accounts)
	}
	c := harness.New(t, harness.Options{Nodes: 1, Build: harness.Build{Instrumented: true}})
	n := c.Nodes[0]
	n.Stop()
	unpack(t, f.Data, n.Dir)
	offset := time.Until(f.Made.Add(time.Minute))
	n.SetClock(offset)
	n.Start()
	s := visit(t, n, []byte(f.CA), f.Kept)
	s.tls.Time = func() time.Time { return time.Now().Add(offset) }
	s.unseal(f.Shares)
	n.AwaitReady()
	// The build with a clock also has engines that only tests use.
	catalog := correction{request: regexp.MustCompile(`sys/plugins/catalog`), field: regexp.MustCompile(`^data\.`), grown: true}
	corrected := append(r.corrections(t), catalog)
	for _, want := range f.Read {
		compare(t, corrected, want, s.answer(want.request))
	}
	f.use(r, s)
	if r.services {
		targets.verify(s)
	}
	t.Logf("%d answers are as they were", len(f.Read)+len(f.Used))
}

// use repeats uses.txt at some nodes in turn.
func (f *fixture) use(of release, sites ...*site) {
	s := sites[0]
	s.Helper()
	corrected := of.corrections(s)
	for i, r := range script(of.lines(s, "uses.txt")...) {
		compare(s, corrected, f.Used[i].masked(s), sites[i%len(sites)].answer(r).masked(s))
	}
}

// unseal gives shares until the node is open.
func (s *site) unseal(shares []string) {
	s.Helper()
	testwait.Eventually(s, func() error { // it listens before it leads, and not at once
		r, err := s.client("").Get(s.url + "/v1/sys/seal-status")
		if err != nil {
			return err
		}
		_ = r.Body.Close()
		for _, share := range shares {
			status, a := s.do(request{Method: http.MethodPut, Path: "sys/unseal", Body: encode(s, map[string]string{"key": share})})
			if status != http.StatusOK {
				return fmt.Errorf("a share is refused: %v", a)
			}
		}
		return nil
	})
}

func makeFixture(t *testing.T, of release) {
	var targets *services
	if of.services {
		targets = startFixtureServices(t, newAccounts)
	}
	c := harness.New(t, harness.Options{Nodes: 1, Build: of.build()})
	n := c.Nodes[0]
	c.Init()
	c.Unseal()
	n.AwaitReady()
	f := fixture{CA: string(c.Config().CA), Shares: c.Shares[:3], Kept: outside(t)}
	f.Kept["root"] = c.RootToken
	s := visit(t, n, []byte(f.CA), f.Kept)
	if of.services {
		targets.keep(f.Kept)
	}
	s.fill(of, c)
	f.Made = time.Now().UTC()
	n.Stop()
	if of.services {
		f.Accounts = targets.query("ACL LIST")
	}
	f.Data = pack(t, n.Dir)
	var readings [2][]answer
	for i := range readings {
		if !n.Running() {
			n.Start()
		}
		c.Unseal()
		n.AwaitReady()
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
	n.Start()
	c.Unseal()
	n.AwaitReady()
	kept := maps.Clone(f.Kept)
	s.kept = kept
	for _, r := range script(of.lines(t, "uses.txt")...) {
		a := s.answer(r).masked(t)
		t.Log(a.request, a.Status, encode(t, a.Answer))
		f.Used = append(f.Used, a)
	}
	var b bytes.Buffer
	z, err := gzip.NewWriterLevel(&b, gzip.BestCompression)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(json.NewEncoder(z).Encode(f), z.Close(), os.WriteFile(of.file(fixtureFile), b.Bytes(), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// fill makes the contents.
func (s *site) fill(r release, c *harness.Cluster) {
	s.Helper()
	for _, line := range r.lines(s, "contents.txt") {
		if command, ok := strings.CutPrefix(line, "$ "); !ok {
			s.play(line)
		} else if out, err := shell(s, c.Dir, c.Environment(), "set -e; "+s.expand(command)); err != nil {
			s.Errorf("%s: %v\n%s", command, err, out)
		}
	}
	if s.Failed() {
		s.FailNow()
	}
	der, err := base64.StdEncoding.DecodeString(s.kept["web_certificate"])
	if err != nil {
		s.Fatal(err)
	}
	s.kept["web.pem"] = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

func (r release) load(t *testing.T) (f fixture) {
	b, err := os.ReadFile(r.file(fixtureFile))
	if err != nil {
		t.Fatal(err)
	}
	z, err := gzip.NewReader(bytes.NewReader(b))
	if err == nil {
		err = json.NewDecoder(bufio.NewReader(z)).Decode(&f)
	}
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// pack returns an archive of a data directory, without what each start makes anew.
func pack(t *testing.T, dir string) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || slices.Contains([]string{"lock", "reserve", "setup.sock", "node.sock"}, d.Name()) {
			return err
		}
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		name, err := filepath.Rel(dir, path)
		t.Log(name, len(content))
		return errors.Join(err, w.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(content))}), write(w, content))
	})
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func write(w io.Writer, b []byte) error {
	_, err := w.Write(b)
	return err
}

func unpack(t *testing.T, data []byte, dir string) {
	for r := tar.NewReader(bytes.NewReader(data)); ; {
		h, err := r.Next()
		if err == io.EOF {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, h.Name)
		content, err := io.ReadAll(r)
		if err := errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, content, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}
