//go:build accept && linux

package compat

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// scene is a small fixture for what a single node cannot show. Its nodes keep their addresses,
// because they must find each other. Its scripts have no HTTP requests, and also unseal the nodes.
type scene struct {
	// directory is below testdata.
	directory string
	nodes     int
	// network has the first three numbers of its addresses. No other test uses it: see
	// testnet.Reserve.
	network string
}

// All nodes of 0.6.0 were stopped and upgraded, during the grace periods of two database rotations.
func TestStoppedClusterOfARelease(t *testing.T) {
	t.Parallel()
	scene := scene{directory: "1f66a7ac/stopped-cluster", nodes: 3, network: "127.255.1"}
	scene.test(t, func(s *site) {
		s.play(readScript(t, scene.file("uses.txt")))
		for _, kind := range []string{"mariadb", "mysql"} {
			t.Run(kind, func(t *testing.T) {
				if kind == "mysql" {
					testsize.FullOnly(t, "it needs MySQL")
				}
				at := newSceneSite(t, s.cluster, s.services.host)
				at.setClock(s.offset)
				at.play(readScript(t, scene.file(kind+".txt")))
			})
		}
	})
}

func TestAdoptedServerOfARelease(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 || exec.Command("unshare", "--mount", "true").Run() != nil {
		t.Skip("needs root and unshare, to mount the server's files")
	}
	scene := scene{directory: "0a475844/systemd", nodes: 1, network: "127.255.2"}
	scene.test(t, func(s *site) { s.play(readScript(t, scene.file("uses.txt"))) })
}

func TestStoppedPairOfARelease(t *testing.T) {
	t.Parallel()
	scene := scene{directory: "b89d4306/pair", nodes: 2, network: "127.255.3"}
	scene.test(t, func(s *site) { s.play(readScript(t, scene.file("uses.txt"))) })
}

func (sc scene) file(name string) string { return filepath.Join("testdata", sc.directory, name) }

// test starts today's nodes on the recorded data, and calls use while they are sealed.
func (sc scene) test(t *testing.T, use func(*site)) {
	if *rewrite && filepath.Dir(sc.directory) == newest().commit && !t.Run("rewrite", sc.record) {
		return
	}
	f := loadFixture(t, sc.file(fixtureFile))
	s := sc.start(t, harness.Build{Instrumented: true})
	c, recorded := s.cluster, map[*harness.Node]int{}
	unpack(t, f.Home, c.Home())
	for i, n := range c.Nodes {
		n.Stop()
		unpack(t, f.Nodes[i], n.Dir)
		recorded[n] = verifyAudit(t, c, n)
	}
	s.setClock(f.clock())
	for _, n := range c.Nodes {
		n.Start()
	}
	for _, n := range c.Nodes {
		awaitOldestFormat(t, n)
	}
	use(s)
	for _, n := range c.Nodes {
		requireLongerAudit(t, c, n, recorded[n])
	}
}

func (sc scene) record(t *testing.T) {
	s := sc.start(t, newest().build())
	s.play(readScript(t, sc.file("contents.txt")))
	f := fixture{Made: time.Now().UTC(), Home: pack(t, s.cluster.Home())}
	for _, n := range s.cluster.Nodes {
		n.Stop()
		f.Nodes = append(f.Nodes, pack(t, n.Dir))
	}
	f.save(t, sc.file(fixtureFile))
}

// start returns nodes that wait for their setup.
func (sc scene) start(t *testing.T, b harness.Build) *site {
	host := sc.network + ".254"
	(&services{t: t, host: host}).listen(webPort) // a concurrent run of the test waits here
	c := harness.New(t, harness.Options{Nodes: sc.nodes, Build: b, Configure: inNetwork(t, sc.network)})
	if err := os.MkdirAll(c.Home(), 0o700); err != nil {
		t.Fatal(err)
	}
	return newSceneSite(t, c, host)
}

// inNetwork gives nodes the addresses that a fixture has on record.
func inNetwork(t *testing.T, network string) func(*harness.Node) {
	return func(n *harness.Node) {
		reserved := networkOf(n.Address)
		n.Address = strings.Replace(n.Address, reserved, network, 1)
		config := strings.ReplaceAll(readFile(t, n.ConfigFile()), `"`+reserved, `"`+network)
		if err := os.WriteFile(n.ConfigFile(), []byte(config), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func networkOf(address string) string { return address[:strings.LastIndex(address, ".")] }

// newSceneSite returns a site whose scripts start their own services at a host.
func newSceneSite(t *testing.T, c *harness.Cluster, host string) *site {
	return &site{TB: t, kept: map[string]string{}, workplace: newWorkplace(t, release{}, c, &services{t: t, host: host})}
}
