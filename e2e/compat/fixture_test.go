//go:build accept && linux

package compat

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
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
	// Home is a tar archive of the operator's home directory. The contexts in it name Address.
	Home    []byte `json:"home,omitempty"`
	Address string `json:"address,omitempty"`
	// Kinds are the kinds of records that the release declares; see declaredKinds.
	Kinds map[string][]string `json:"kinds,omitempty"`
	serviceState
}

const fixtureFile = "fixture.json.gz"

// Data of the release mean today what they meant then. The clock of the node stands shortly after
// they were made: tokens and certificates in them end some day.
func TestDataOfTheRelease(t *testing.T) {
	t.Parallel()
	each(t, releases, testData)
}

// replayed are the responses that differ because of how a fixture is opened.
var replayed = []correction{
	// The build with a clock also has engines that only tests use.
	{request: regexp.MustCompile(`sys/plugins/catalog`), field: regexp.MustCompile(`^data\.`), grown: true},
	// The node has another address, and so a new certificate, which reorders the expirations.
	{request: regexp.MustCompile(`^in \S+ GET identity/oidc/\.well-known/openid-configuration$`), field: regexp.MustCompile(`^(issuer|jwks_uri)$`)},
	{request: regexp.MustCompile(`^GET sys/expirations$`), field: regexp.MustCompile(`^data\.expirations\.\d`)},
	// A node deletes the former version of this rotated variable, as 0.5.0 does. uses.txt checks
	// that programs still get that value as the previous one.
	{request: regexp.MustCompile(`^GET secret/data/mill/flour/dev/SESSION_KEY\?version=1$`), field: regexp.MustCompile(`^status$`)},
	{request: regexp.MustCompile(`metadata/mill/flour/dev(/SESSION_KEY)?$`), field: regexp.MustCompile(`^data\.(key_info\.SESSION_KEY\.)?(updated_time|versions\.1\.deletion_time)$`)},
}

func testData(t *testing.T, r release) {
	if *rewrite == r.commit && !t.Run("rewrite", func(t *testing.T) { makeFixture(t, r) }) {
		return
	}
	f := r.load(t)
	c := harness.New(t, harness.Options{Nodes: 1, Build: harness.Build{Instrumented: true}})
	n := c.Nodes[0]
	n.Stop()
	unpack(t, f.Data, n.Dir)
	at := newWorkplace(t, r, c, r.startServices(t, r.host, &f.serviceState))
	if f.Home != nil {
		unpack(t, f.Home, c.Home())
		at.moveContexts(t, f.Address)
	}
	at.setClock(time.Until(f.Made.Add(time.Minute)))
	n.Start()
	s := visit(t, n, []byte(f.CA), f.Kept, at)
	if !r.systems { // otherwise the release's seals must unseal the node
		s.unseal(f.Shares)
	}
	n.AwaitReady()
	if r.systems {
		s.awaitJobs()
	}
	corrected := append(r.corrections(t), replayed...)
	for _, want := range f.Read {
		if want.Path != newRSAKey {
			compare(t, corrected, want, s.answer(want.request))
		}
	}
	f.checkKinds(r, s)
	f.use(r, s)
	t.Logf("%d answers are as they were", len(f.Read)+len(f.Used))
}

// awaitJobs waits for the background work that the release had done when it was read. A node is
// ready before that.
func (s *site) awaitJobs() {
	s.Helper()
	for path, text := range map[string]string{
		"sys/audit-sinks":     `"nodes":[{`,
		"sys/webhooks/late":   "responded with status 503",
		"sys/rotation/report": "keys responded with status 503",
		"sys/alarms":          "has emergency access",
	} {
		testwait.Eventually(s, func() error {
			_, body := s.do(request{Method: http.MethodGet, Path: path})
			if got := encode(s, body); !strings.Contains(got, text) {
				return fmt.Errorf("%s lacks %q: %.2000s", path, text, got)
			}
			return nil
		})
	}
}

// use repeats uses.txt at some nodes in turn, and compares the responses with those of the release.
func (f *fixture) use(of release, sites ...*site) {
	s := sites[0]
	s.Helper()
	corrected, got := of.corrections(s), of.use(sites...)
	if len(got) != len(f.Used) {
		s.Fatalf("uses.txt has %d compared requests and the fixture has %d; record it again with -rewrite %s", len(got), len(f.Used), of.commit)
	}
	for i, want := range f.Used {
		compare(s, corrected, want.masked(s), got[i])
	}
}

// use runs uses.txt at some nodes in turn, and returns the responses that are compared.
func (r release) use(sites ...*site) (all []answer) {
	s := sites[0]
	s.Helper()
	for i, line := range r.lines(s, "uses.txt") {
		if a := sites[i%len(sites)].run(line); a != nil {
			all = append(all, a.masked(s))
		}
	}
	if s.services != nil {
		s.services.verify(s)
	}
	return all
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
	c := harness.New(t, harness.Options{Nodes: 1, Build: of.build()})
	n := c.Nodes[0]
	c.Init()
	c.Unseal()
	n.AwaitReady()
	restart := func() {
		n.Start()
		if !of.systems {
			c.Unseal()
		}
		n.AwaitReady()
	}
	f := fixture{CA: string(c.Config().CA), Shares: c.Shares[:3], Kept: outside(t)}
	f.Kept["root"] = c.RootToken
	if of.systems { // first, because records expire during its build
		f.Kinds = of.declaredKinds(t)
	}
	at := newWorkplace(t, of, c, of.startServices(t, of.host, nil))
	s := visit(t, n, []byte(f.CA), f.Kept, at)
	s.fill(of)
	f.Made = time.Now().UTC()
	n.Stop()
	f.Data = pack(t, n.Dir)
	if at.services != nil {
		f.serviceState = at.services.state()
	}
	if of.systems {
		f.Home, f.Address = pack(t, c.Home()), n.Address
	}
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
	f.Used = of.use(s)
	for _, a := range f.Used {
		t.Log(a.request, a.Status, encode(t, a.Answer))
	}
	if t.Failed() {
		return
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
func (s *site) fill(r release) {
	s.Helper()
	if s.services != nil {
		s.services.keep(s.kept)
	}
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

// pack returns an archive of a directory, without the files that a node creates at each start.
func pack(t *testing.T, dir string) []byte {
	b, err := exec.Command("tar", "-c", "-C", dir, "--exclude=./lock", "--exclude=./reserve", "--exclude=*.sock", "--owner=0", "--group=0", ".").Output()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func unpack(t *testing.T, archive []byte, dir string) {
	c := exec.Command("sh", "-c", `umask 077 && mkdir -p "$0" && tar -x -m --no-same-owner -C "$0"`, dir)
	c.Stdin = bytes.NewReader(archive)
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
