package readers

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/engine/kv"
	"github.com/conclave-secrets/conclave/fsm"
)

var start = time.Unix(1_800_000_000, 0)

// reads returns what has a certificate read a version of a path.
func reads(t testing.TB) func(s *Store, now time.Time, serial, path string, version uint32) {
	routes := kv.Engine().Routes
	i := 0
	for routes[i].Reveals == nil {
		i++
	}
	target := &mount.Target{Mount: &mount.Mount{Prefix: "4f/"}, Route: &routes[i]}
	answer := &conclavev1.GetResponse{Version: &conclavev1.Version{Created: new(timestamppb.Timestamp)}}
	who := &access.Caller{Identity: audit.Identity{Kind: "certificate", Name: "billing"}, Record: access.CertificatesPrefix + "1", ACL: new(policy.ACL)}
	empty := fsm.New(fsm.Options{})
	if err := empty.SetDeriver(state.NewDeriver(keyring.New("test"), new(state.Feed), nil)); err != nil {
		t.Fatal(err)
	}
	view, _ := state.From(empty.State())
	tx := view.Begin(false)
	return func(s *Store, now time.Time, serial, path string, version uint32) {
		who.ID, target.Rest, answer.Version.Version, answer.Version.Created.Seconds = serial, path, version, int64(version)
		s.Saw(tx, now, who, "10.0.0.1:1", "", target, answer)
	}
}

func TestReadingTheSameAgainAllocatesNothing(t *testing.T) {
	s, read := new(Store), reads(t)
	read(s, start, "1", "app/db", 1)
	if n := testing.AllocsPerRun(100, func() { read(s, start, "1", "app/db", 1) }); n > 0 {
		t.Errorf("a read allocates %v times", n)
	}
}

func BenchmarkSaw(b *testing.B) {
	s, read := new(Store), reads(b)
	b.ReportAllocs()
	for b.Loop() {
		read(s, start, "6fa3c1d200b84e11", "billing/production/db", 1)
	}
}

func TestNewsAreHandedOverOnce(t *testing.T) {
	t.Parallel()
	s, read := new(Store), reads(t)
	want := func(n int, now time.Time, when string) {
		t.Helper()
		all := s.seen.news(now)
		if len(all) != n {
			t.Errorf("%s: the leader gets %d readers, not %d", when, len(all), n)
		}
		for i := range all {
			s.seen.told(&all[i])
		}
	}
	read(s, start, "1", "a", 2)
	read(s, start, "1", "b", 2)
	want(2, start, "first reads")
	want(0, start, "nothing new")
	read(s, start.Add(time.Minute), "1", "a", 2)
	want(0, start.Add(time.Minute), "the same version")
	read(s, start.Add(time.Minute), "1", "b", 1)
	want(1, start.Add(time.Minute), "an older version")
	read(s, start.Add(time.Minute), "1", "a", 3)
	want(1, start.Add(time.Minute), "a new version")
	read(s, start.Add(time.Minute+again), "1", "a", 3)
	want(1, start.Add(time.Minute+again), "the same after a while")

	// What was read while the leader got the news is news again.
	read(s, start, "2", "a", 1)
	all := s.seen.news(start)
	read(s, start, "2", "a", 2)
	s.seen.told(&all[0])
	want(1, start, "a read while the leader answers")
}

func TestMemoryIsBounded(t *testing.T) {
	t.Parallel()
	s, read := new(Store), reads(t)
	for i := range 2*shards*room + spare/2 {
		read(s, start, fmt.Sprint(i), "a", 1)
	}
	all := s.seen.news(start)
	if len(all) > shards*room+spare || len(all) < spare {
		t.Errorf("the node holds %d readers", len(all))
	}
	if lost := s.seen.lost.take(); len(lost) != 1 || int(lost[0].Reads)+len(all) != 2*shards*room+spare/2 {
		t.Errorf("it holds %d, and has lost %v", len(all), lost)
	}
	for i := range all {
		s.seen.told(&all[i])
	}
	if n := s.seen.spent.Load(); n != 0 {
		t.Errorf("%d of the spare room stay in use", n)
	}
	for i := range 100 { // there is room for others once the leader knows them
		read(s, start, fmt.Sprint("new", i), "a", 1)
	}
	if n := len(s.seen.news(start)); n != 100 {
		t.Errorf("of 100 new readers %d are noted", n)
	}
	s.seen.keep(func(string) bool { return false })
	for i := range s.seen.shards {
		if n := len(s.seen.shards[i].seen); n > 0 {
			t.Fatalf("a sealed node knows %d readers", n)
		}
	}
}

func TestRecordsAreBounded(t *testing.T) {
	t.Parallel()
	r := new(peerv1.ReadersRecord)
	for i := range Most + 20 {
		if !add(r, &peerv1.Reader{Kind: Person, Id: fmt.Sprint(i), Last: start.Unix() + int64(i), Version: 1}) {
			t.Fatal("a new reader is not worth a write")
		}
	}
	expire(r, 1, start)
	trim(nil, r, start)
	if len(r.Readers) != Most || r.Forgotten != 20 || r.ForgottenInactive != 20 || r.ForgottenLast != start.Unix()+19 || r.Readers[0].Id != fmt.Sprint(Most+19) {
		t.Errorf("%d readers are kept and %d counted; the last is %s", len(r.Readers), r.Forgotten, r.Readers[0].Id)
	}
	expire(r, 1, time.Unix(start.Unix()+silent+50, 0))
	if len(r.Readers) != Most-31 {
		t.Errorf("%d readers have read within the time, not %d", len(r.Readers), Most-31)
	}
	if expire(r, 0, start); len(r.Readers) > 0 {
		t.Errorf("%d readers have read a version that the secret never had", len(r.Readers))
	}
}

// The writer of a moved secret was dropped as a stopped program, although they know its value.
func TestWritersOutlastStoppedPrograms(t *testing.T) {
	t.Parallel()
	writer := &peerv1.Reader{Kind: Writer, Id: "writer", Last: start.Unix(), SignedOff: start.Unix(), Version: 1}
	r := &peerv1.ReadersRecord{Readers: []*peerv1.Reader{writer}}
	for i := range Most {
		later := start.Unix() + 1 + int64(i)
		r.Readers = append(r.Readers, &peerv1.Reader{Kind: Token, Id: fmt.Sprint(i), Last: later, SignedOff: later, Version: 1})
	}
	expire(r, 1, start)
	trim(nil, r, start)
	if oldest := r.Readers[len(r.Readers)-1]; oldest != writer || r.Forgotten != 1 {
		t.Errorf("%d readers were dropped, and the oldest is %v", r.Forgotten, oldest)
	}
}
