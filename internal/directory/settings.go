// Package directory is the LDAP client of the auth method and the secrets engine.
//
// It never follows a referral, which would send a password to a server that no operator has named.
package directory

import (
	"cmp"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	goldap "github.com/go-ldap/ldap/v3"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

// Settings are the connection fields that both configurations have.
type Settings interface {
	GetUrl() string
	GetStarttls() bool
	GetInsecureTls() bool
	GetCertificate() string
	GetClientTlsCert() string
	GetClientTlsKey() string
	GetTlsMinVersion() string
	GetTlsMaxVersion() string
	GetConnectionTimeout() uint64
	GetRequestTimeout() uint64
	GetBinddn() string
	GetBindpass() string
	GetUpndomain() string
}

// The defaults of the settings. Timeouts are in seconds.
const (
	DefaultMinTLS, DefaultMaxTLS                    = "tls12", "tls13"
	DefaultConnectionTimeout, DefaultRequestTimeout = 30, 90
)

const maxServers = 16

type server struct {
	host, address string
	ldaps         bool
}

func serversOf(s Settings) (all []server, err error) {
	for text := range strings.SplitSeq(s.GetUrl(), ",") {
		u, err := url.Parse(strings.TrimSpace(text))
		if err != nil || len(all) == maxServers || !isServer(u) {
			return nil, fault.New(fault.Invalid, "url must list 1 to %d servers as ldaps://HOST[:PORT] or ldap://HOST[:PORT], separated by commas", maxServers)
		}
		all = append(all, server{u.Hostname(), net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), ports[u.Scheme])), u.Scheme == "ldaps"})
	}
	return all, nil
}

var ports = map[string]string{"ldap": "389", "ldaps": "636"}

func isServer(u *url.URL) bool {
	return ports[u.Scheme] != "" && u.Hostname() != "" && u.User == nil && strings.Trim(u.Path, "/")+u.RawQuery+u.Fragment == ""
}

func tlsConfig(s Settings) (*tls.Config, error) {
	versions := map[string]uint16{"tls10": tls.VersionTLS10, "tls11": tls.VersionTLS11, "tls12": tls.VersionTLS12, "tls13": tls.VersionTLS13}
	oldest := versions[s.GetTlsMinVersion()]
	c := &tls.Config{MinVersion: max(oldest, tls.VersionTLS12), MaxVersion: versions[s.GetTlsMaxVersion()], InsecureSkipVerify: s.GetInsecureTls()}
	if oldest == 0 || c.MaxVersion < c.MinVersion {
		return nil, fault.New(fault.Invalid, "tls_min_version and tls_max_version must be tls12 or tls13, and in that order")
	}
	if s.GetCertificate() != "" {
		var ok bool
		if c.RootCAs, ok = pemtext.Pool(s.GetCertificate()); !ok {
			return nil, fault.New(fault.Invalid, "certificate must contain CA certificates in PEM format")
		}
	}
	if strings.Contains(s.GetCertificate()+s.GetClientTlsCert(), "PRIVATE KEY") {
		return nil, fault.New(fault.Invalid, "certificate and client_tls_cert can be read back, so they must not contain a private key")
	}
	if s.GetClientTlsCert()+s.GetClientTlsKey() != "" {
		pair, err := pemtext.KeyPair(s.GetClientTlsCert(), s.GetClientTlsKey())
		if err != nil {
			return nil, fault.New(fault.Invalid, "client_tls_cert and client_tls_key must be a certificate and its key, in PEM format")
		}
		c.Certificates = []tls.Certificate{pair}
	}
	return c, nil
}

// Check rejects invalid settings without connecting, and warns of unsafe ones.
func Check(s Settings, warn func(format string, args ...any)) error {
	if _, err := serversOf(s); err != nil {
		return err
	}
	if _, err := tlsConfig(s); err != nil {
		return err
	}
	if max(s.GetConnectionTimeout(), s.GetRequestTimeout()) > 3600 {
		return fault.New(fault.Invalid, "connection_timeout and request_timeout must be at most 1h")
	}
	if s.GetInsecureTls() {
		warn("The directory's certificate is not verified; set certificate instead of insecure_tls")
	}
	return nil
}

// Encrypted reports whether every connection uses TLS.
func Encrypted(s Settings) bool {
	all, _ := serversOf(s) // Check reports the error
	return s.GetStarttls() || !slices.ContainsFunc(all, func(one server) bool { return !one.ldaps })
}

// Destination identifies who can receive a password under these settings.
func Destination(s Settings) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %t %t %q", s.GetUrl(), s.GetStarttls(), s.GetInsecureTls(), s.GetCertificate()))
	return hex.EncodeToString(sum[:])
}

// CheckChange rejects a write that keeps the stored password and changes where it is sent.
func CheckChange(before, after, input Settings) error {
	kept := after.GetBindpass() != "" && input.GetBindpass() == ""
	if kept && (Destination(before) != Destination(after) || BindName(before) != BindName(after)) {
		return fault.New(fault.Invalid, "a change of url, starttls, insecure_tls, certificate or binddn requires bindpass in the same request")
	}
	return nil
}

// BindName returns binddn, completed with upndomain if it is a plain username.
func BindName(s Settings) string {
	if name := s.GetBinddn(); name != "" && s.GetUpndomain() != "" && !strings.ContainsAny(name, `=@\`) {
		return name + "@" + s.GetUpndomain()
	}
	return s.GetBinddn()
}

// CheckDN rejects a field that is neither empty nor a distinguished name.
func CheckDN(field, dn string) error {
	if len(dn) <= 4096 {
		if _, err := goldap.ParseDN(dn); err == nil {
			return nil
		}
	}
	return fault.New(fault.Invalid, "%s must be a distinguished name, such as ou=people,dc=example,dc=com", field)
}

// Fold returns the form in which DNs are compared.
func Fold(dn string) string {
	if parsed, err := goldap.ParseDN(strings.ToLower(dn)); err == nil {
		dn = parsed.String()
	}
	return strings.ToLower(dn)
}

var attributeName = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9;.-]{0,127}$`)

// CheckAttribute rejects a field that is not the name of an attribute.
func CheckAttribute(field, name string) error {
	if !attributeName.MatchString(name) {
		return fault.New(fault.Invalid, "%s must be the name of an LDAP attribute, such as cn", field)
	}
	return nil
}
