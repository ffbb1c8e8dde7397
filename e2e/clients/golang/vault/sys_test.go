package vault

import (
	"net/http"
	"testing"
	"time"

	"github.com/hashicorp/vault/api"
)

func TestHealth(t *testing.T) {
	flow(t, func(t *testing.T) {
		c := holder("")
		equal(t, "whether it is initialized", must(c.Sys().InitStatus()), true)
		for range 3 { // one of each node
			h := must(c.Sys().Health())
			if !h.Initialized || h.Sealed || h.ClusterID == "" || h.Version == "" {
				t.Errorf("the health is %+v", h)
			}
			if age := time.Since(time.Unix(h.ServerTimeUTC, 0)); age < -time.Minute || age > time.Minute {
				t.Errorf("the time of the server is off by %v", age)
			}
		}
		s := must(c.Sys().SealStatus())
		if !s.Initialized || s.Sealed || s.T != 3 || s.N != 5 || s.Type != "shamir" || s.Version == "" {
			t.Errorf("the seal is %+v", s)
		}
		l := must(c.Sys().Leader())
		if !l.HAEnabled || l.LeaderAddress == "" || l.LeaderClusterAddress == "" {
			t.Errorf("the leader is %+v", l)
		}
	})
}

func TestCluster(t *testing.T) {
	flow(t, func(t *testing.T) {
		c := operator()
		nodes := must(c.Sys().HAStatus()).Nodes
		active := 0
		for _, n := range nodes {
			if n.ActiveNode {
				active++
			}
		}
		if len(nodes) != 3 || active != 1 {
			t.Errorf("the nodes are %+v", nodes)
		}
		s := must(c.Sys().RaftAutopilotState())
		for tries := 0; !s.Healthy && tries < 600; tries++ { // the leader hears a moment later that new nodes are well
			<-time.After(100 * time.Millisecond)
			s = must(c.Sys().RaftAutopilotState())
		}
		if !s.Healthy || len(s.Servers) != 3 || len(s.Voters) != 3 || s.Leader == "" || s.FailureTolerance != 1 {
			t.Errorf("the state of autopilot is %+v", s)
		}
		if k := must(c.Sys().KeyStatus()); k.Term < 1 || k.InstallTime.IsZero() {
			t.Errorf("the key status is %+v", k)
		}
		must(c.Sys().ListAudit())
	})
}

func TestMounts(t *testing.T) {
	flow(t, func(t *testing.T) {
		c, ctx := operator(), t.Context()
		old, moved := unique("old"), unique("new")
		do(c.Sys().Mount(old, &api.MountInput{
			Type: "kv", Description: "first", Options: map[string]string{"version": "2"},
			Config: api.MountConfigInput{DefaultLeaseTTL: "10m", MaxLeaseTTL: "1h"},
		}))
		refused(t, "a path that is taken", c.Sys().Mount(old, &api.MountInput{Type: "kv"}), http.StatusBadRequest)
		refused(t, "an engine that is none", c.Sys().Mount(unique("x"), &api.MountInput{Type: "coffee"}), http.StatusBadRequest)
		found := must(c.Sys().ListMounts())[old+"/"]
		if found == nil {
			t.Fatalf("%s is not among the mounts", old)
		}
		equal(t, "its type", found.Type, "kv")
		equal(t, "its version", found.Options, map[string]string{"version": "2"})
		equal(t, "its default time", found.Config.DefaultLeaseTTL, 600)
		if found.Accessor == "" || found.UUID == "" {
			t.Errorf("the mount is %+v", found)
		}
		about := "second"
		do(c.Sys().TuneMount(old, api.MountConfigInput{DefaultLeaseTTL: "20m", Description: &about}))
		config := must(c.Sys().MountConfig(old))
		equal(t, "the tuned time", config.DefaultLeaseTTL, 1200)
		equal(t, "the time that was not tuned", config.MaxLeaseTTL, 3600)
		equal(t, "the tuned description", must(c.Sys().ListMounts())[old+"/"].Description, about)

		must(c.KVv2(old).Put(ctx, "a", fields{"b": "c"}))
		do(c.Sys().Remount(old, moved))
		equal(t, "a secret that has moved", must(c.KVv2(moved).Get(ctx, "a")).Data, fields{"b": "c"})
		do(c.Sys().Unmount(moved))
		_, err := c.KVv2(moved).Put(ctx, "a", fields{"b": "c"})
		refused(t, "a write below what was unmounted", err, http.StatusNotFound)
	})
}

func TestTools(t *testing.T) {
	flow(t, func(t *testing.T) {
		c := operator()
		equal(t, "the length of 16 random bytes", len(must(c.Logical().Write("sys/tools/random/16", fields{"format": "hex"})).Data["random_bytes"].(string)), 32)
		sum := must(c.Logical().Write("sys/tools/hash/sha2-256", fields{"input": "YWJj", "format": "hex"})).Data["sum"]
		equal(t, "the hash of abc", sum, any("ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"))
	})
}

func TestNamespaces(t *testing.T) {
	flow(t, func(t *testing.T) {
		c, ctx := operator(), t.Context()
		name := unique("team")
		must(c.Logical().Write("sys/namespaces/"+name, fields{}))
		contains(t, "the namespaces", list(must(c.Logical().List("sys/namespaces")).Data["keys"]), name+"/")
		inside := c.WithNamespace(name)
		mount := keep(t, inside, "2")
		must(inside.KVv2(mount).Put(ctx, "a", fields{"b": "c"}))
		equal(t, "the secret by the path of the namespace", must(c.KVv2(name+"/"+mount).Get(ctx, "a")).Data, fields{"b": "c"})
		if must(c.Sys().ListMounts())[mount+"/"] != nil {
			t.Error("a mount of a namespace is among those of the root")
		}
		do(inside.Sys().Unmount(mount))
		must(c.Logical().Delete("sys/namespaces/" + name))
	})
}

func TestCubbyhole(t *testing.T) {
	flow(t, func(t *testing.T) {
		c := operator()
		mine := holder(must(c.Auth().Token().Create(&api.TokenCreateRequest{Policies: []string{"default"}})).Auth.ClientToken)
		must(mine.Logical().Write("cubbyhole/note", fields{"a": "b"}))
		equal(t, "the note", must(mine.Logical().Read("cubbyhole/note")).Data, fields{"a": "b"})
		equal(t, "the notes", list(must(mine.Logical().List("cubbyhole")).Data["keys"]), []string{"note"})
		if other := must(c.Logical().Read("cubbyhole/note")); other != nil {
			t.Error("another reads the note")
		}
	})
}

func TestUnknownPaths(t *testing.T) {
	flow(t, func(t *testing.T) {
		_, err := operator().Logical().Write("nowhere/at/all", fields{"a": "b"})
		refused(t, "a path without an engine", err, http.StatusNotFound)
		_, err = holder("").Logical().Read("secret/data/a")
		refused(t, "a call without a token", err, http.StatusForbidden)
		_, err = holder("nonsense").Logical().Read("secret/data/a")
		refused(t, "a call with a token that is none", err, http.StatusForbidden)
	})
}
