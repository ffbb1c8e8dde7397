//go:build linux

package attacks

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// gossiper says in gossip what it likes.
type gossiper struct{ meta string }

func (g gossiper) NodeMeta(int) []byte           { return []byte(g.meta) }
func (gossiper) NotifyMsg([]byte)                {}
func (gossiper) GetBroadcasts(int, int) [][]byte { return nil }
func (gossiper) LocalState(bool) []byte          { return nil }
func (gossiper) MergeRemoteState([]byte, bool)   {}

func gossip(t testing.TB, name, advertise, meta string, key []byte) *memberlist.Memberlist {
	t.Helper()
	c := memberlist.DefaultLocalConfig()
	c.Name, c.SecretKey, c.Delegate, c.Logger = name, key, gossiper{meta}, log.New(io.Discard, "", 0)
	c.BindAddr, c.BindPort, c.MsgpackUseNewTimeFormat = "127.0.0.1", 0, true
	if host, port, err := net.SplitHostPort(advertise); err == nil {
		c.AdvertiseAddr = host
		c.AdvertisePort, _ = strconv.Atoi(port)
	}
	m, err := memberlist.Create(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = m.Shutdown() })
	return m
}

// gossipKey is what is found on the disk of a node.
func (g *target) gossipKey(t testing.TB) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(g.data(1), "node.json"))
	if err != nil {
		t.Fatal(err)
	}
	var disk struct {
		Key []byte `json:"gossip_key"`
	}
	if err := json.Unmarshal(b, &disk); err != nil {
		t.Fatal(err)
	}
	return disk.Key
}

// Gossip is a hint: strangers have no part in it, and whoever has a disk and lies in it changes
// neither who belongs to the cluster nor whether its members find each other.
func TestGossipDecidesNothing(t *testing.T) {
	w := newWorld(t, start(t, 3), 0)
	servers := w.servers()
	for name, key := range map[string][]byte{"no key": nil, "a wrong key": []byte(strings.Repeat("k", 32))} {
		if _, err := gossip(t, "n4.1", "", "", key).Join([]string{w.nodes[0].Listen.Gossip}); err == nil {
			t.Errorf("somebody with %s has a part in gossip", name)
		}
	}
	lie := `{"id":"n3","incarnation":1,"peer":"127.0.0.1:9","api":"127.0.0.1:9"}`
	for name, advertise := range map[string]string{"n4.1": "", servers["n3"]: w.nodes[2].Listen.Gossip, servers["n2"]: ""} {
		liar := gossip(t, name, advertise, lie, w.gossipKey(t))
		if _, err := liar.Join([]string{w.nodes[0].Listen.Gossip}); err != nil {
			t.Logf("as %s: %v", name, err)
		}
		for range 5 {
			_ = liar.UpdateNode(100 * time.Millisecond) // a newer lie each time
		}
	}
	testwait.Eventually(t, func() error {
		members := w.must("Sys.ListMembers", &conclavev1.ListMembersRequest{}).(*conclavev1.ListMembersResponse).Members
		if len(members) != 3 {
			t.Fatalf("gossip has changed the members: %v", members)
		}
		for _, m := range members {
			if !m.Reachable || !m.Voter || m.PeerAddress != w.peer(int(m.Id[1]-'1')) {
				return fmt.Errorf("%s is not as it was: %v", m.Id, m)
			}
		}
		return nil
	})
	// New connections find their way too.
	w.must("Sys.TransferLeadership", &conclavev1.TransferLeadershipRequest{})
	for i := range w.nodes {
		if err := w.operator(t, i).KV("secret").Purge(soon(t), w.secret()); err != nil {
			t.Errorf("n%d: %v", i+1, err)
		}
	}
}

// A packet in plain text is not answered, so nobody can be flooded through us.
func TestGossipDoesNotReflect(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	victim, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer victim.Close()
	port := victim.LocalAddr().(*net.UDPAddr).Port
	ping := "\x00\x85\xa5SeqNo\x01\xa4Node\xa4n1.1\xaaSourceAddr\xc4\x04\x7f\x00\x00\x01\xaaSourcePort\xcd" + string([]byte{byte(port >> 8), byte(port)}) + "\xaaSourceNode\xa1x"
	compound := "\x07\xff" + strings.Repeat(string([]byte{0, byte(len(ping))}), 255) + strings.Repeat(ping, 255)
	node, err := net.Dial("udp", w.nodes[0].Listen.Gossip)
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	for _, packet := range []string{ping, compound, "", "\x0c", strings.Repeat("\xff", 1000)} {
		if _, err := io.WriteString(node, packet); err != nil {
			t.Error(err)
		}
	}
	_ = victim.SetReadDeadline(time.Now().Add(500 * time.Millisecond))
	if n, from, err := victim.ReadFrom(make([]byte, 2000)); err == nil {
		t.Errorf("%d bytes came from %s", n, from)
	}
}
