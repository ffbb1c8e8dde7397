// Package testguard keeps test binaries from reaching metadata services and other machines. It is
// part of the product's transports, so that no test can forget it, and does nothing outside of
// tests.
package testguard

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
)

// Check returns an error if this is a test, and the host is not an address of this machine.
func Check(host string) error {
	if !testing.Testing() || admits(host) {
		return nil
	}
	return fmt.Errorf("a test must not connect to %s; use a stand-in on a loopback address", host)
}

func admits(host string) bool {
	ip := net.ParseIP(host)
	if host == "localhost" || ip.IsLoopback() {
		return true
	}
	if ip.IsLinkLocalUnicast() {
		return false
	}
	own, _ := net.InterfaceAddrs()
	return realAccounts.Load() > 0 && !strings.HasPrefix(host, "metadata") && !ip.IsPrivate() ||
		slices.ContainsFunc(own, func(a net.Addr) bool { n, ok := a.(*net.IPNet); return ok && n.IP.Equal(ip) })
}

// Enforce fails the test binary if Check fails. A credential chain ignores the error of one
// source and tries the next, so an error alone would go unnoticed.
func Enforce(host string) {
	if err := Check(host); err != nil {
		fmt.Fprintf(os.Stderr, "FAIL: %v\n%s", err, debug.Stack())
		os.Exit(1)
	}
}

// Resolver returns the system's resolver. In a test, it knows only the hosts file.
func Resolver() *net.Resolver {
	if !testing.Testing() || realAccounts.Load() > 0 {
		return net.DefaultResolver
	}
	return &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("a test must not query DNS")
	}}
}

var realAccounts atomic.Int32

// AllowInternet admits public hosts until undo is called, for a test that was given a real account.
func AllowInternet() (undo func()) {
	realAccounts.Add(1)
	return func() { realAccounts.Add(-1) }
}
