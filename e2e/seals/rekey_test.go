//go:build accept && linux

package seals

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/seal"
	"github.com/conclave-secrets/conclave/seal/sealtest"
	"github.com/conclave-secrets/conclave/seal/transit"
)

func (c *cluster) parse(path string) *seal.File {
	c.t.Helper()
	f := new(seal.File)
	if err := json.Unmarshal(c.read(path), f); err != nil {
		c.t.Fatal(err)
	}
	return f
}

// openWith returns the root key in a file, if one of the seeds decrypts it.
func (c *cluster) openWith(f *seal.File, seeds [][]byte) *secret.Bytes {
	for _, seed := range slices.Backward(seeds) {
		if root, err := f.Open(c.t.Context(), sealtest.Known(seed)); err == nil {
			return root
		}
	}
	return nil
}

// The steps of a rekey at which all nodes are killed. Steps 1 to 6 are the requests to the KMS:
// each of three nodes encrypts and decrypts a seed.
const (
	lastRequest  = 6
	filesWritten = 7
	committing   = 8
	responded    = 9
	tidying      = 10
)

// killInRekey starts the last step of a rekey, and kills all nodes at a step.
func (c *cluster) killInRekey(kms *sealtest.KMS, generation, step int, random *rand.Rand) (shares []string, acknowledged bool) {
	shares, commit := c.prepareRekey()
	var requests atomic.Int32
	reached, killed, answered := make(chan struct{}), make(chan struct{}), make(chan struct{})
	kms.OnRequest(func() {
		if n := int(requests.Add(1)); n == step && step <= lastRequest {
			close(reached)
			<-killed
		}
	})
	ctx, cancel := context.WithCancel(c.t.Context())
	go func() {
		defer close(answered)
		acknowledged = commit(ctx) == nil
	}()
	hasFiles := func(generation int) (nodes int) {
		for _, n := range c.Nodes {
			nodes += min(1, len(files(n, fmt.Sprintf("up.%d.*", generation))))
		}
		return nodes
	}
	// Each wait also ends with the response, because an overloaded node can give up on its KMS.
	until := func(end <-chan struct{}, happened func() bool) {
		for !happened() {
			select {
			case <-end:
				return
			case <-answered:
				return
			case <-time.After(200 * time.Microsecond):
			}
		}
	}
	switch step {
	case filesWritten:
		until(nil, func() bool { return hasFiles(generation+1) > 0 })
	case committing:
		until(nil, func() bool { return hasFiles(generation+1) == len(c.Nodes) })
		time.Sleep(time.Duration(random.IntN(5000)) * time.Microsecond)
	case responded:
		<-answered
	case tidying:
		<-answered
		time.Sleep(time.Duration(random.IntN(300)) * time.Millisecond)
	default:
		until(reached, func() bool { return false })
	}
	c.killAll()
	close(killed)
	cancel()
	<-answered
	kms.OnRequest(nil)
	return shares, acknowledged
}

func TestRekeyKilledWhileAKMSIsDown(t *testing.T) {
	testsize.Alone(t)
	seed, clusters := testsize.Seed(t), testsize.Rounds(5, 1)
	for i := range clusters {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			testsize.Alone(t)
			steps := []int{responded, committing}
			if !testsize.Short() {
				steps = slices.Repeat([]int{1, 2, 3, 4, 5, lastRequest, filesWritten, committing, responded, tidying}, 2)
			}
			rekeyRounds(t, steps, rand.New(rand.NewPCG(seed, uint64(i))))
		})
	}
}

func rekeyRounds(t *testing.T, steps []int, random *rand.Rand) {
	up, down := sealtest.NewKMS(t), sealtest.NewKMS(t)
	c := start(t, 3, map[string]string{"up": up.Block("up"), "down": down.Block("down")})
	down.Set(sealtest.Down)
	generation := 1
	for round, step := range steps {
		former := c.openWith(c.parse(files(c.Nodes[0], fmt.Sprintf("up.%d.*", generation))[0]), up.Seeds())
		shares, acknowledged := c.killInRekey(up, generation, step, random)
		byShares := round%7 == 1
		if byShares {
			up.Set(sealtest.Down)
		}
		c.restartAll()
		if byShares {
			c.staysSealed(map[string]string{"up": "", "down": ""})
			c.says("status", "key shares required")
			c.eventually(func() error { // one of the two generations is valid
				_, old := c.Try(c.threshold(), "operator", "unseal")
				_, next := c.Try(strings.Join(shares[:2], "\n")+"\n", "operator", "unseal")
				if old != nil && next != nil {
					return errors.Join(old, next)
				}
				return nil
			})
			up.Set(sealtest.Working)
		}
		c.serves()
		switch committed := c.isValid(shares[0]); {
		case committed:
			c.Shares, generation = shares, generation+1
			c.awaitNoFiles(fmt.Sprintf("*.%d.*", generation-1), c.Nodes...)
			for _, n := range c.Nodes {
				c.eventually(func() error { // a file of an attempt that has lost goes with the next check
					_, _ = c.try("write", "sys/seals/check", nil)
					if all := files(n, "*"); len(all) != 1 {
						return fmt.Errorf("%s has the files %v", n.ID, all)
					}
					return nil
				})
				if root := c.openWith(c.parse(files(n, "up.*")[0]), up.Seeds()); root == nil || root.Equal(former) {
					t.Fatalf("step %d: the file of %s does not have a new root key", step, n.ID)
				}
			}
		case acknowledged:
			t.Fatalf("step %d: an acknowledged rekey is lost", step)
		}
		c.says("operator seals check", "up n1 20", "up n2 20", "up n3 20", "Cold start automatic, with up")
	}
	// The other seal was off since the first rekey, and returns without a restart.
	c.says("operator status", "the seal down has a problem")
	down.Set(sealtest.Working)
	c.awaitWorking()
	up.Set(sealtest.Down)
	c.coldStart()
}

func TestCapturedSeedOpensNoLaterFile(t *testing.T) {
	testsize.Alone(t)
	up, down := sealtest.NewKMS(t), sealtest.NewKMS(t)
	c := start(t, 1, map[string]string{"up": up.Block("up"), "down": down.Block("down")})
	n, captured := c.Nodes[0], slices.Concat(up.Seeds(), down.Seeds())
	var roots [][]byte
	for _, path := range files(n, "*") {
		root := c.openWith(c.parse(path), captured)
		if root == nil {
			t.Fatalf("the captured seeds do not open %s, so the test would prove nothing", path)
		}
		roots = append(roots, root.Expose())
	}
	down.Set(sealtest.Down)
	_, commit := c.prepareRekey()
	if err := commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.awaitNoFiles("down.*", n)
	down.Set(sealtest.Working)
	c.awaitWorking()
	c.awaitNoFiles("*.1.*", n)
	if len(files(n, "*")) != 2 {
		t.Fatalf("the files are %v", files(n, "*"))
	}
	for _, path := range files(n, "*") {
		if c.openWith(c.parse(path), captured) != nil {
			t.Errorf("a seed from before the rekey opens %s", path)
		}
		roots = append(roots, c.openWith(c.parse(path), slices.Concat(up.Seeds(), down.Seeds())).Expose())
	}

	c.coldStart()
	n.Stop()
	err := filepath.WalkDir(c.Dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || d.Name() == "reserve" {
			return err
		}
		content := c.read(path)
		if slices.ContainsFunc(slices.Concat(roots, up.Seeds(), down.Seeds()), func(key []byte) bool { return sealtest.Contains(content, key) }) {
			t.Errorf("%s contains a root key or a seed", path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestBadFilesAreRejectedByName(t *testing.T) {
	testsize.Alone(t)
	kms := sealtest.NewKMS(t)
	blocks := map[string]string{}
	for _, name := range []string{"altered", "cut", "foreign", "planted", "public"} {
		blocks[name] = kms.Block(name)
	}
	c := start(t, 1, blocks)
	n := c.Nodes[0]
	n.Kill()
	path := func(name string) string { return files(n, name+".*")[0] }
	// forge returns a well-formed file, by someone who may encrypt with the KMS key.
	forge := func(b seal.Binding) []byte {
		seed, err := seal.NewSeed(t.Context(), transit.Seal{Address: kms.URL, Mount: "transit", KeyName: "k", TokenFile: kms.TokenFile}, b)
		if err != nil {
			t.Fatal(err)
		}
		f, err := seed.Protect(secret.Own(sealtest.Random()), 1)
		if err != nil {
			t.Fatal(err)
		}
		data, _ := f.Marshal()
		return data
	}
	altered := c.parse(path("altered"))
	altered.RootKey[0] ^= 1
	data, _ := altered.Marshal()
	c.write(path("altered"), data)
	c.write(path("cut"), c.read(path("cut"))[:700])
	c.write(path("foreign"), forge(seal.Binding{Cluster: "other", Node: n.ID, Seal: "foreign"}))
	c.write(path("planted"), forge(c.parse(path("planted")).Binding))
	c.write(path("public"), append([]byte(`{"public_key":"AAAA",`), c.read(path("public"))[1:]...))
	planted := kms.Seeds()
	if info, err := os.Stat(path("cut")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the mode of a file: %v, %v", info, err)
	}

	n.Start()
	reasons := map[string]string{}
	for name := range blocks {
		reasons[name] = "wrong key or damaged file"
	}
	c.staysSealed(reasons)
	for name, why := range map[string]string{
		"altered": " is damaged", "cut": " is damaged", "public": " is damaged", "foreign": " belongs to another cluster", "planted": ": the root key cannot decrypt the keyring",
	} {
		if !strings.Contains(string(c.read(n.Log)), path(name)+why) {
			t.Errorf("the log does not say %q of the %s file", why, name)
		}
	}
	c.Unseal()
	c.awaitWorking()
	if c.openWith(c.parse(path("planted")), planted) != nil {
		t.Error("the root key was encrypted to a planted seed")
	}
	c.coldStart()
}
