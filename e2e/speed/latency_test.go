//go:build accept && linux

package speed

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// syncs appends 512 bytes to a file in a folder and syncs it.
func syncs(t *testing.T, dir string) load.Way {
	f, err := os.Create(filepath.Join(dir, "sync-probe"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	block := make([]byte, 512)
	return load.Way{Workers: 1, Call: func(context.Context, int) error {
		_, err := f.Write(block)
		return errors.Join(err, syscall.Fdatasync(int(f.Fd())))
	}}
}

// roundTrips sends 512 bytes over loopback and back.
func roundTrips(t *testing.T) load.Way {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	near, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = near.Close() })
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		_, _ = io.Copy(far, far)
		_ = far.Close()
	}()
	block := make([]byte, 512)
	return load.Way{Workers: 1, Call: func(context.Context, int) error {
		if _, err := near.Write(block); err != nil {
			return err
		}
		_, err := io.ReadFull(near, block)
		return err
	}}
}

// TestLatency measures writes over HTTP at the leader, in turns with what its disk and the network
// take.
func TestLatency(t *testing.T) {
	testsize.Alone(t)
	const (
		usualSync, usualWrite = 300 * time.Microsecond, time.Millisecond
		delay, allowance      = 2 * time.Millisecond, 300 * time.Microsecond
	)
	const method = "writes over HTTP at the leader of three nodes, in 5 turns of 2 s with a sync of 512 bytes"
	t.Run("disk of the machine", func(t *testing.T) {
		c := startCluster(t, harness.Options{})
		s := conclave(t, c, c.Leader())
		m := inTurns(t, 5, 2*time.Second, syncs(t, c.Dir), s.way(s.write, 1), s.way(s.write, mostClients))
		sync, one, many := m[0], m[1], m[2]
		t.Logf("\nsync       %v\n1 client   %v\n64 clients %v", sync, one, many)
		limit := usualWrite + 2*max(0, sync.P50-usualSync)
		harness.Figure(t, method, "p50 "+milliseconds(limit)+" (1 ms plus twice what a sync takes beyond 0.3 ms), p99 30 ms",
			"one client: p50 %s where a sync takes %s; %d clients: p99 %s", milliseconds(one.P50), milliseconds(sync.P50), mostClients, milliseconds(many.P99))
	})
	t.Run("slow disk", func(t *testing.T) {
		c := startCluster(t, harness.Options{Lossy: true})
		leader := c.Leader()
		s := conclave(t, c, leader)
		for _, n := range c.Nodes {
			n.Disk.DelaySync(delay)
		}
		m := inTurns(t, 5, 2*time.Second, syncs(t, leader.Dir), roundTrips(t), s.way(s.write, 1))
		sync, trip, one := m[0], m[1], m[2]
		t.Logf("\nsync       %v\nround trip %v\n1 client   %v", sync, trip, one)
		if sync.P50 < delay || one.P50 < delay {
			t.Errorf("a sync takes %v and a write %v, but each must wait for the disk, which takes %v", sync.P50, one.P50, delay)
		}
		limit := 2*sync.P50 + trip.P50 + allowance
		harness.Figure(t, method+", on a FUSE disk whose syncs take 2 ms longer", "p50 "+milliseconds(limit)+" (two syncs, a round trip and 0.3 ms)",
			"slow disk: p50 %s where a sync takes %s and a round trip %s", milliseconds(one.P50), milliseconds(sync.P50), milliseconds(trip.P50))
	})
}
