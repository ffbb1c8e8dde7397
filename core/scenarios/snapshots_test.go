package scenarios_test

import (
	"bytes"
	"encoding/binary"
	"reflect"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// idOf is where the records of a mount lie.
func idOf(s *scenario.Stage, path string) string {
	s.Helper()
	v, err := state.Unsealed(s.Node.FSM.State())
	if err != nil {
		s.Fatal(err)
	}
	table, err := state.Read(v.Begin(false), mount.TablePath, new(peerv1.MountTable))
	if err != nil {
		s.Fatal(err)
	}
	for _, e := range table.Entries {
		if e.Mount.Path == path {
			return e.Id
		}
	}
	s.Fatalf("there is no mount %s", path)
	return ""
}

func TestRestoreIntoANewCluster(t *testing.T) {
	t.Parallel()
	old, archive := scenario.NewWithSnapshot(t)
	s := scenario.New(t).Unseal()
	out, err := s.Restore(archive, false, old.Init.Shares[0], old.Init.Shares[2])
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
	if out.Mounts != 3 || out.Namespaces != 1 || len(out.Left) != 0 || !out.Opened {
		t.Errorf("the restore says %v", out)
	}
	if got, err := s.Get("app/db"); got != "two" || err != nil {
		t.Errorf("a secret is %q, %v", got, err)
	}
	first := s.Must(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db", Version: 1}).(*conclavev1.GetResponse)
	if string(first.Value.GetBinary()) != "one" {
		t.Errorf("its first version is %q", first.Value.GetBinary())
	}
	if v := s.Op(engine.Read, "sys/hold", ""); v["held"] != true || !strings.Contains(v.Text("why"), "first-operator restored") {
		t.Errorf("rights have come back, and wait for nobody: %v", v)
	}
	s.Op(engine.Write, "sys/hold/confirm", "")
	for _, at := range []*scenario.Stage{old, s} {
		at.Op(engine.Write, "sys/namespaces-unlock/team", "")
	}
	for _, path := range []string{"more/x", "secret/metadata/app/db", "sys/mounts/more", "team/own/data/deep", "team/sys/mounts/own", "sys/policies/acl/old"} {
		before, after := old.Op(engine.Read, path, ""), s.Op(engine.Read, path, "")
		delete(before, "revision") // each cluster has revisions of its own
		delete(after, "revision")
		if len(before) == 0 || !reflect.DeepEqual(before, after) {
			t.Errorf("%s was %v and is %v", path, before, after)
		}
	}
	if _, err := s.Restore(archive, false, old.Init.Shares[0], old.Init.Shares[2]); !fault.Is(err, fault.Precondition) {
		t.Errorf("a second restore: %v", err)
	}
}

// A restore that is broken off goes on with the same archive, wherever that was: one that had
// locked a namespace again could not get into it any more. And it is not confirmed before its end:
// people came back who were about to be shut out again.
func TestRestoreGoesOn(t *testing.T) {
	t.Parallel()
	old, _ := scenario.NewWithSnapshot(t)
	old.Op(engine.Write, "sys/namespaces/zoo", "")
	old.Op(engine.Write, "sys/namespaces-lock/zoo", "")
	archive := old.Snapshot()
	for commits, whole := 1, false; !whole; commits++ {
		s := scenario.New(t).Unseal()
		breakOff(s, commits)
		_, err := s.Restore(archive, false, old.Init.Shares...)
		whole = err == nil
		s.Node.CommitErr, s.Node.BeforeCommit = nil, nil
		if !whole {
			if _, err := s.As("", engine.Write, "sys/hold/confirm", ""); !fault.Is(err, fault.Precondition) {
				t.Errorf("after %d commits it is confirmed: %v", commits, err)
			}
			if _, err := s.Restore(archive, false, old.Init.Shares...); err != nil {
				t.Errorf("after %d commits it does not go on: %v", commits, fault.Detail(err))
				continue
			}
		}
		if got, err := s.Get("app/db"); got != "two" || err != nil {
			t.Errorf("a secret is %q, %v", got, err)
		}
		for _, name := range []string{"team", "zoo"} {
			if v := s.Op(engine.Read, "sys/namespaces/"+name, ""); v["locked"] != true {
				t.Errorf("after %d commits a namespace is open: %v", commits, v)
			}
		}
		s.Op(engine.Write, "sys/hold/confirm", "")
	}
}

// Of two restores at the same time, the slower one went on writing after the other had ended and
// was confirmed.
func TestOneRestoreAtATime(t *testing.T) {
	t.Parallel()
	old, archive := scenario.NewWithSnapshot(t)
	s := scenario.New(t).Unseal()
	s.Node.BeforeCommit = func() {
		if _, err := s.Restore(archive, false, old.Init.Shares...); !fault.Is(err, fault.Unavailable) {
			t.Errorf("another restore: %v", err)
		}
	}
	if _, err := s.Restore(archive, false, old.Init.Shares...); err != nil {
		t.Error(fault.Detail(err))
	}
}

// A restore went on writing when the disks were full, took what the nodes had set aside for
// themselves, and ended them.
func TestRestoreNeedsRoom(t *testing.T) {
	t.Parallel()
	s, archive := scenario.NewWithSnapshot(t)
	s.Op(engine.Delete, "secret/metadata/app/db", "")
	s.Node.Full = true
	if _, err := s.Restore(archive, false); !fault.Is(err, fault.Exhausted) {
		t.Errorf("on full disks: %v", err)
	}
	s.Node.Full = false
	if _, err := s.Restore(archive, false); err != nil {
		t.Error(fault.Detail(err))
	}
	if got, err := s.Get("app/db"); got != "two" || err != nil {
		t.Errorf("a secret is %q, %v", got, err)
	}
}

// breakOff lets the cluster fail once it has made so many commits.
func breakOff(s *scenario.Stage, commits int) {
	s.Node.BeforeCommit = func() {
		if commits == 1 {
			s.Node.CommitErr = fault.New(fault.Unavailable, "gone")
			return
		}
		breakOff(s, commits-1)
	}
}

func TestArchivesAreRefusedByName(t *testing.T) {
	t.Parallel()
	old, archive := scenario.NewWithSnapshot(t)
	s := scenario.New(t).Unseal()
	change := func(at int, b byte) []byte { c := slices.Clone(archive); c[at] ^= b; return c }
	newer := slices.Clone(archive)
	binary.BigEndian.PutUint16(newer[len("conclave archive"):], 3)
	for name, test := range map[string]struct {
		archive []byte
		shares  [][]byte
		want    string
	}{
		"empty":            {nil, old.Init.Shares, "not a snapshot"},
		"something else":   {[]byte(strings.Repeat("x", 1000)), old.Init.Shares, "not a snapshot"},
		"newer":            {newer, old.Init.Shares, "has format 3"},
		"cut short":        {archive[:len(archive)/2], old.Init.Shares, "truncated"},
		"longer":           {append(slices.Clone(archive), 'x'), old.Init.Shares, "unexpected data after"},
		"a bit in a value": {change(len(archive)/2, 1), old.Init.Shares, "damaged"},
		"a bit in the sum": {change(len(archive)-1, 1), old.Init.Shares, "was altered"},
		"another time":     {change(len("conclave archive")+9, 1), old.Init.Shares, "was altered"},
		"too few shares":   {archive, old.Init.Shares[:1], "requires 2 of the 3"},
		"foreign shares":   {archive, s.Init.Shares, "share"},
	} {
		if _, err := s.Restore(test.archive, true, test.shares...); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
	out, err := s.Restore(archive, true)
	if err != nil || out.Opened || out.Threshold != 2 || out.Shares != 3 {
		t.Errorf("an archive without its shares: %v, %v", out, err)
	}
	token := s.Must(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{Policies: []string{"default"}}).(*conclavev1.LoginResponse)
	r := s.Request(engine.Read, snapshot.SavePath, new(conclavev1.Nothing))
	r.Certificate, r.Token = nil, token.Token
	if err := s.Core.SaveSnapshot(t.Context(), r, new(bytes.Buffer)); !fault.Is(err, fault.Denied) {
		t.Errorf("somebody without rights gets an archive: %v", err)
	}
}
