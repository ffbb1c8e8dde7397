//go:build linux

package wan

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// Site is a network namespace. The nth site has all addresses of 10.0.n.0/24, and a loopback
// network of its own. What stays within a site has no delay and is never cut.
type Site struct {
	Name string

	prefix         netip.Prefix
	namespace, tun *os.File
}

const threadNamespace = "/proc/thread-self/ns/net"

func newSite(name string, number byte) (*Site, error) {
	s := &Site{Name: name, prefix: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, number, 0}), 24)}
	err := visit(func() error { return os.NewSyscallError("unshare", unix.Unshare(unix.CLONE_NEWNET)) }, func() (err error) {
		if s.namespace, err = os.Open(threadNamespace); err != nil {
			return err
		}
		if s.tun, err = openTUN("wan"); err != nil {
			return err
		}
		// A loopback device answers for its whole prefix.
		return errors.Join(bringUp("lo", netip.MustParsePrefix("127.0.0.1/8")),
			bringUp("lo:site", netip.PrefixFrom(s.address(253), 24)), bringUp("wan", netip.PrefixFrom(s.address(254), 16)))
	})
	if err != nil {
		_ = s.close()
		return nil, err
	}
	return s, nil
}

func (s *Site) close() error { return errors.Join(s.tun.Close(), s.namespace.Close()) }

// Address returns the address of a host of the site, from 1 to 252.
func (s *Site) Address(host int) string { return s.address(byte(host)).String() }

func (s *Site) address(host byte) netip.Addr {
	a := s.prefix.Addr().As4()
	a[3] = host
	return netip.AddrFrom4(a)
}

// Do calls f in the site: sockets that it opens and processes that it starts stay there. Goroutines
// that it starts do not. A nil site is the machine's own network.
func (s *Site) Do(f func() error) error {
	if s == nil {
		return f()
	}
	return visit(func() error { return enter(s.namespace) }, f)
}

// Dial opens a TCP connection from the site to an IP address with a port.
func (s *Site) Dial(ctx context.Context, address string) (c net.Conn, err error) {
	if _, err := netip.ParseAddrPort(address); err != nil {
		return nil, err // a name would be looked up and dialled by other goroutines, outside of the site
	}
	err = s.Do(func() error {
		c, err = new(net.Dialer).DialContext(ctx, "tcp", address)
		return err
	})
	return c, err
}

// Listen opens a TCP port in the site.
func (s *Site) Listen(address string) (l net.Listener, err error) {
	err = s.Do(func() error {
		l, err = net.Listen("tcp", address)
		return err
	})
	return l, err
}

// visit calls f on a thread that move has taken to another namespace. The thread comes back and
// lives on, because its end would send Pdeathsig to the processes that it has started.
func visit(move, f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	home, err := os.Open(threadNamespace)
	if err != nil {
		return err
	}
	defer home.Close()
	if err := enter(home); err != nil { // without the right to come back, it must not leave
		return err
	}
	if err := move(); err != nil {
		return err
	}
	defer func() {
		if err := enter(home); err != nil {
			panic(fmt.Sprint("a thread cannot return to its network namespace: ", err))
		}
	}()
	return f()
}

func enter(namespace *os.File) error {
	raw, err := namespace.SyscallConn()
	if err != nil {
		return err
	}
	closed := raw.Control(func(fd uintptr) { err = unix.Setns(int(fd), unix.CLONE_NEWNET) })
	return errors.Join(closed, os.NewSyscallError("setns", err))
}
