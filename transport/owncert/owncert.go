// Package owncert loads the certificate that an operator supplies for the HTTP port.
package owncert

import (
	"cmp"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/span"
)

const (
	maxFile = 1 << 20
	// longestNotice bounds how early an expiration is reported.
	longestNotice = 30 * 24 * time.Hour
)

// Source has the last usable content of the files. Only one goroutine may call Reload.
type Source struct {
	CertFile, KeyFile string
	// Names are the lowercase hostnames and the IP addresses for which the certificate is served.
	Names []string

	served atomic.Pointer[pair]
	// The result of parsing the files that have these digests.
	digests [2][sha256.Size]byte
	parsed  *pair
	invalid error
}

// For returns the certificate for the server name of a handshake, or nil. A client that connects to
// an IP address sends no name, and a load balancer or NAT hides which address it has used.
func (s *Source) For(serverName string) *tls.Certificate {
	name := strings.ToLower(serverName)
	_, parent, _ := strings.Cut(name, ".")
	matches := func(own string) bool {
		return own == name || own == "*."+parent || name == "" && net.ParseIP(own) != nil
	}
	if p := s.served.Load(); p != nil && slices.ContainsFunc(s.Names, matches) {
		return &p.Certificate
	}
	return nil
}

// Expires returns when the served certificate or its issuer expires. It is zero if none is served,
// or if s is nil.
func (s *Source) Expires() time.Time {
	if s == nil || s.served.Load() == nil {
		return time.Time{}
	}
	return s.served.Load().limiting().NotAfter
}

// Expiring describes an expiration that is near or past, or returns "". Most tools renew with a
// third of the lifetime left, so it stays quiet until the last quarter.
func (s *Source) Expiring(now time.Time) string {
	p := s.served.Load()
	if p == nil {
		return ""
	}
	c, verb := p.limiting(), "expires"
	if left := c.NotAfter.Sub(now); left > min(longestNotice, c.NotAfter.Sub(c.NotBefore)/4) {
		return ""
	} else if left < 0 {
		verb = "expired"
	}
	return fmt.Sprintf("%s %s at %s; replace %s", p.limitingName(), verb, span.Date(c.NotAfter), s.CertFile)
}

// Reload serves the content of the files, or says what is wrong with it. A first certificate is
// served even outside its validity, so that the errors of clients name the cause.
func (s *Source) Reload(now time.Time) (changed bool, err error) {
	next, err := s.load()
	if err != nil {
		return false, err
	}
	previous := s.served.Load()
	if err = next.checkTime(now); err == nil && previous != nil {
		err = next.checkReplaces(previous)
	}
	if changed = next != previous && (err == nil || previous == nil); changed {
		s.served.Store(next)
	}
	return changed, in(s.CertFile, err)
}

// load compares content, because copies and mounted Secrets can keep a file's size and time.
func (s *Source) load() (*pair, error) {
	certificates, err := read(s.CertFile)
	defer secret.Wipe(certificates)
	key, keyErr := read(s.KeyFile)
	defer secret.Wipe(key)
	if err = cmp.Or(err, keyErr); err != nil {
		return nil, err
	}
	if digests := [2][sha256.Size]byte{sha256.Sum256(certificates), sha256.Sum256(key)}; digests != s.digests {
		s.digests = digests
		s.parsed, s.invalid = s.assemble(slices.Clone(certificates), key) // a DER certificate keeps its input
	}
	return s.parsed, s.invalid
}

func (s *Source) assemble(certFile, keyFile []byte) (*pair, error) {
	all, err := parseCertificates(certFile)
	if err != nil {
		return nil, in(s.CertFile, err)
	}
	key, err := parseKey(keyFile)
	if err != nil {
		return nil, in(s.KeyFile, err)
	}
	p, err := newPair(all, key)
	if err == nil {
		err = p.checkPurpose(s.Names)
	}
	return p, in(s.CertFile, err)
}

func read(name string) ([]byte, error) {
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || info.Size() > maxFile { // a pipe would block
		return nil, fmt.Errorf("%s must be a regular file of at most 1 MiB", name)
	}
	return os.ReadFile(name)
}

func in(file string, err error) error {
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	return nil
}
