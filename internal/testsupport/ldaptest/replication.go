package ldaptest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Pair is two OpenLDAP servers. B replicates A, and A replicates B unless B is read-only.
type Pair struct {
	A, B *Directory

	mu sync.Mutex
	// flowing is closed unless replication is paused.
	flowing chan struct{}
}

// Replicated starts a pair, or skips the test.
func Replicated(t testing.TB, readOnly bool) *Pair {
	t.Helper()
	a := newOpenLDAP(t)
	p := &Pair{A: a, B: new(*a), flowing: make(chan struct{})}
	toA, toB := Silent(t), Silent(t)
	from := func(l net.Listener) string {
		return fmt.Sprintf(`syncrepl rid=1 provider=ldap://%s searchbase=%s type=refreshAndPersist retry="1 +" bindmethod=simple binddn=%s credentials=%s`,
			l.Addr(), Base, a.adminDN, a.adminPassword)
	}
	const provider = "\nmultiprovider on\noverlay syncprov"
	first, second := "serverID 1\n"+from(toB)+provider, "serverID 2\n"+from(toA)+provider
	if readOnly {
		first, second = "overlay syncprov", from(toA)
	}
	p.A.start(first, baseEntries)
	p.A.populate()
	p.B.start(second, "")
	p.Resume()
	go p.relay(t, toA, p.A)
	p.Await(p.A, p.B)
	if !readOnly {
		go p.relay(t, toB, p.B)
		p.Await(p.B, p.A)
	}
	return p
}

// Silent returns a listener whose clients connect and get no response.
func Silent(t testing.TB) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// Await returns when the earlier changes of one server have reached the other.
func (p *Pair) Await(from, to *Directory) {
	from.t.Helper()
	marker := "cn=" + rand.Text() + "," + Base
	from.Add(marker, Attributes{"objectClass": {"device"}})
	testwait.Eventually(from.t, func() error {
		if !to.Exists(marker) {
			return errors.New("the change is not replicated")
		}
		return nil
	})
}

// Pause holds back replication until Resume. Both servers keep serving clients.
func (p *Pair) Pause() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.flowing = make(chan struct{})
}

// Resume delivers what was held back.
func (p *Pair) Resume() { close(p.gate()) }

func (p *Pair) gate() chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.flowing
}

func (p *Pair) relay(t testing.TB, l net.Listener, to *Directory) {
	for consumer, err := l.Accept(); err == nil; consumer, err = l.Accept() {
		provider, err := net.Dial("tcp", strings.TrimPrefix(to.PlainURL, "ldap://"))
		if err != nil {
			_ = consumer.Close()
			continue
		}
		go p.forward(t.Context(), consumer, provider)
		go p.forward(t.Context(), provider, consumer)
	}
}

func (p *Pair) forward(ctx context.Context, from, to net.Conn) {
	defer func() { _ = to.Close() }()
	buffer := make([]byte, 4096)
	for n, err := from.Read(buffer); err == nil; n, err = from.Read(buffer) {
		select {
		case <-p.gate():
			_, _ = to.Write(buffer[:n]) // the other direction notices a lost connection
		case <-ctx.Done():
			return
		}
	}
}
