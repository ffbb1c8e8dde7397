package wiretest_test

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
)

// pair returns both ends of a stream from a to b.
func pair(t *testing.T, n *wiretest.Net) (near, far net.Conn) {
	t.Helper()
	a, b := n.Join("a"), n.Join("b")
	near, err := a.Dial(t.Context(), "b", "p")
	if err != nil {
		t.Fatal(err)
	}
	s := <-b.Accept("p")
	if s.Peer != "a" {
		t.Fatalf("the stream is from %q", s.Peer)
	}
	return near, s.Conn
}

func write(t *testing.T, c net.Conn, text string) {
	t.Helper()
	if _, err := io.WriteString(c, text); err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, c net.Conn, want string) {
	t.Helper()
	b := make([]byte, len(want))
	if _, err := io.ReadFull(c, b); err != nil || string(b) != want {
		t.Fatalf("read %q and %v, want %q", b, err, want)
	}
}

func TestStream(t *testing.T) {
	t.Parallel()
	near, far := pair(t, wiretest.New())
	write(t, near, "question")
	read(t, far, "question")
	write(t, far, "answer")
	_ = far.Close()
	read(t, near, "answer")
	if _, err := near.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("after the end: %v", err)
	}
	if _, err := near.Write([]byte("x")); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("write to a closed end: %v", err)
	}
	if _, err := far.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
		t.Errorf("read from one's own closed end: %v", err)
	}
}

func TestDelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := wiretest.New()
		near, far := pair(t, n)
		release := n.Delay(wiretest.Lane{From: "a"}, time.Second)
		start := time.Now()
		write(t, near, "late")
		read(t, far, "late")
		if d := time.Since(start); d != time.Second {
			t.Errorf("arrived after %v", d)
		}
		if _, err := n.Join("c").Dial(t.Context(), "a", "p"); err != nil || time.Since(start) != 2*time.Second {
			t.Errorf("dialled after %v: %v", time.Since(start), err)
		}
		release()
		write(t, near, "soon")
		read(t, far, "soon")
		if d := time.Since(start); d != 2*time.Second {
			t.Errorf("arrived after %v", d)
		}
	})
}

func TestHold(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := wiretest.New()
		near, far := pair(t, n)
		release := n.Hold(wiretest.Lane{From: "b", To: "a", Kind: wiretest.Answers})
		write(t, near, "question")
		read(t, far, "question")
		write(t, far, "answer")
		_ = near.SetReadDeadline(time.Now().Add(time.Minute))
		if _, err := near.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("a held answer gave %v", err)
		}
		_ = near.SetReadDeadline(time.Time{})
		release()
		read(t, near, "answer")
	})
}

func TestHeldBothKindsKeepsStreamsFromOpening(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := wiretest.New()
		a := n.Join("a")
		n.Join("b")
		n.Hold(wiretest.Lane{From: "b", To: "a"})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := a.Dial(ctx, "b", "p"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("dial over a dead way back: %v", err)
		}
		time.AfterFunc(time.Second, n.Heal)
		if _, err := a.Dial(t.Context(), "b", "p"); err != nil {
			t.Errorf("dial while it heals: %v", err)
		}
	})
}

func TestCut(t *testing.T) {
	t.Parallel()
	n := wiretest.New()
	near, far := pair(t, n)
	n.Partition([]string{"a"}, []string{"b", "c"})
	for _, c := range []net.Conn{near, far} {
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("read over a cut: %v", err)
		}
	}
	a := n.Join("a")
	if _, err := a.Dial(t.Context(), "b", "p"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("dial over a cut: %v", err)
	}
	n.Heal()
	if _, err := a.Dial(t.Context(), "b", "p"); err != nil {
		t.Errorf("dial after it healed: %v", err)
	}
	n.Leave("b")
	if _, err := a.Dial(t.Context(), "b", "p"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("dial to nobody: %v", err)
	}
}
