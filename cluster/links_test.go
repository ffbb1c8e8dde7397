package cluster_test

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// firewall drops the connection attempts of one node.
type firewall struct {
	cluster.Network
	from    string
	blocked *sync.Map // by linkText
}

func (f firewall) Dial(ctx context.Context, to, protocol string) (net.Conn, error) {
	if _, blocked := f.blocked.Load(linkText(f.from, to)); blocked {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return f.Network.Dial(ctx, to, protocol)
}

func linkText(from, to string) string {
	return strings.Split(from, ".")[0] + " cannot connect to " + strings.Split(to, ".")[0]
}

// A follower that received heartbeats was ready, although it could not connect to the leader.
func TestEveryOneWayCut(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	directions := [][2]int{{0, 1}, {0, 2}, {1, 0}, {2, 0}, {1, 2}, {2, 1}} // node 0 is the leader
	for set := 1; set < 1<<len(directions); set++ {
		var cuts [][2]int
		for i, d := range directions {
			if set&(1<<i) != 0 {
				cuts = append(cuts, d)
			}
		}
		if len(cuts) <= testsize.Rounds(6, 2) {
			t.Run(fmt.Sprint(cuts), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { testCuts(t, cuts) }) })
		}
	}
}

func testCuts(t *testing.T, cuts [][2]int) {
	var blocked sync.Map
	c := clustertest.New(t, 3, func(cfg *cluster.Config) { cfg.Network = firewall{cfg.Network, cfg.ID, &blocked} })
	c.Write(put("x", "1"))
	nodes := append([]*clustertest.Node{c.Leader()}, c.Followers()...)
	for _, cut := range cuts {
		from, to := nodes[cut[0]].ID, nodes[cut[1]].ID
		blocked.Store(linkText(from, to), true)
		c.Net.Hold(wiretest.Lane{From: from, To: to, Kind: wiretest.Requests})
	}
	<-time.After(45 * time.Second)

	var all string
	for _, n := range nodes {
		alarms := strings.Join(n.Alarms(), "\n")
		if _, err := get(t, n, "x"); (err == nil) != (n.ReadFailure() == nil) {
			t.Errorf("a read on %s returns %v, but its readiness check returns %v", n.ID, err, n.ReadFailure())
		} else if (err != nil || n.IsLeader()) && !strings.Contains(alarms, "cannot connect to") {
			t.Errorf("%s names no link: %q", n.ID, alarms)
		}
		all += alarms + "\n"
	}
	for text := range blocked.Range {
		// A node that the leader cannot reach has only one alarm.
		if _, to, _ := strings.Cut(text.(string), " to "); !strings.Contains(all, text.(string)) && !strings.Contains(all, to+" is not responding") {
			t.Errorf("no alarm says %q:\n%s", text, all)
		}
	}
	for _, text := range regexp.MustCompile(`\w+ cannot connect to \w+`).FindAllString(all, -1) {
		if _, ok := blocked.Load(text); !ok {
			t.Errorf("false alarm: %s", text)
		}
	}

	blocked.Clear()
	c.Net.Heal()
	<-time.After(30 * time.Second)
	for _, n := range nodes {
		if err := n.ReadFailure(); err != nil || len(n.Alarms()) > 0 {
			t.Errorf("%s after the cut: %v, %q", n.ID, err, n.Alarms())
		}
	}
}

func TestRestartRaisesNoLinkAlarm(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		leader, follower := c.Leader(), c.Followers()[0]
		for _, step := range []func(*clustertest.Node){c.Kill, c.Start} {
			step(follower)
			for range 300 {
				<-time.After(100 * time.Millisecond)
				for _, alarm := range leader.ActiveAlarms() {
					if alarm.ID != "silence/"+follower.ID {
						t.Fatal(alarm)
					}
				}
			}
		}
	})
}
