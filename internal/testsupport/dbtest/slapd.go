package dbtest

import (
	"context"
	"crypto/tls"
	"fmt"
	"testing"
)

// Slapd starts OpenLDAP with the settings of a database and its entries in LDIF. Port serves
// ldaps://, and the second result is the port of ldap://. Tests use it through
// internal/testsupport/ldaptest.
func Slapd(t testing.TB, database, entries string) (s *Server, plainPort int) {
	t.Helper()
	program := find(t, "slapd", "slapd", "/usr/sbin/slapd")
	s, _ = newServer(t, []Option{TLS})
	for plainPort == 0 || plainPort == s.Port {
		plainPort = FreePort(t)
	}
	s.write("slapd.conf", fmt.Sprintf(`include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
include /etc/ldap/schema/nis.schema
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload ppolicy
moduleload syncprov
allow bind_anon_dn
TLSCertificateFile %[1]s/server.pem
TLSCertificateKeyFile %[1]s/server.key
database mdb
directory %[1]s
dbnosync
%s`, s.Dir, database))
	s.write("entries.ldif", entries)
	s.run(program, "-T", "add", "-f", s.path("slapd.conf"), "-l", s.path("entries.ldif"))
	s.program, s.args = program, []string{"-f", s.path("slapd.conf"), "-d", "none", "-h", fmt.Sprintf("ldap://%s:%d ldaps://%s", s.Host, plainPort, s.Address())}
	s.login = func(ctx context.Context, _, _ string) (*Session, error) { // a handshake shows that it is ready
		conn, err := (&tls.Dialer{Config: s.TLSConfig()}).DialContext(ctx, "tcp", s.Address())
		return &Session{func(context.Context, string) ([][]string, error) { return nil, nil }, func() { _ = conn.Close() }}, err
	}
	s.Start()
	return s, plainPort
}
