package postgresql

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/loopback"
)

// These stand for the account of a connection while its URL is parsed, so that it may have any
// characters.
const (
	userMark     = "CONCLAVEUSERNAME"
	passwordMark = "CONCLAVEPASSWORD"
)

// maxMessage bounds what a server can have this process make room for.
const maxMessage = 16 << 20

// keys are what a URL may say. Others name files or the environment of the node, which are nobody's
// business who may only write settings.
var keys = []string{
	"host", "port", "dbname", "user", "password", "sslmode", "ssl", "connect_timeout", "application_name", "target_session_attrs", "channel_binding",
	"sslnegotiation", "options", "search_path", "timezone",
}

var (
	errURL = fault.New(fault.Invalid, "connection_url must have the form postgresql://{{username}}:{{password}}@host:5432/database?sslmode=verify-full "+
		"or host=... dbname=...; set the credentials in the fields username and password")
	errFiles = fault.New(fault.Invalid, "connection_url has an unsupported parameter; set certificates in tls_ca, tls_certificate and private_key")
	errHost  = fault.New(fault.Invalid, "connection_url needs a host name or address; Unix sockets are not supported")
	errPlain = fault.New(fault.Invalid, "connection_url disables TLS, but TLS settings are given; remove one of them")
	errUser  = fault.New(fault.Invalid, "the connection needs the username and password of an account with CREATEROLE")
)

// configure turns settings into those of pgx. It asks no server.
func configure(s *driver.Settings) (*pgx.ConnConfig, error) {
	text := strings.NewReplacer("{{username}}", userMark, "{{password}}", passwordMark).Replace(s.URL)
	if strings.TrimSpace(text) == "" || strings.ContainsRune(text, 0) {
		return nil, errURL
	}
	if !has(text, keys) { // before anything else, because those would be read from files
		return nil, errFiles
	}
	// What is not given comes from the environment of the node and the files of its user.
	more := map[string]string{"sslcert": "", "sslkey": "", "sslrootcert": "", "passfile": ""}
	for key, mark := range map[string]string{"user": userMark, "password": passwordMark} {
		if !given(text, key) {
			more[key] = mark
		}
	}
	c, err := pgx.ParseConfig(with(text, more))
	if err == nil && !given(text, "sslmode") {
		remote := slices.ContainsFunc(hosts(c), func(host string) bool { return !loopback.Is(host) })
		switch {
		case s.TLS == nil && (s.AllowInsecure || !remote):
			more["sslmode"] = "prefer"
		case s.AllowInsecure: // a given CA is still verified
			more["sslmode"] = "require"
		default:
			more["sslmode"] = "verify-full"
		}
		c, err = pgx.ParseConfig(with(text, more))
	}
	if err != nil {
		return nil, errURL
	}
	if !given(text, "host") || slices.ContainsFunc(hosts(c), func(host string) bool { return strings.HasPrefix(host, "/") }) {
		return nil, errHost
	}
	fill(c, s)
	if c.User == "" {
		return nil, errUser
	}
	if s.TLS != nil {
		if err := secure(c, s.TLS); err != nil {
			return nil, err
		}
	}
	c.RuntimeParams = maps.Clone(c.RuntimeParams)
	c.RuntimeParams["application_name"] = session(s)
	c.RuntimeParams["client_encoding"] = "UTF8"
	c.RuntimeParams["standard_conforming_strings"] = "on"
	c.ConnectTimeout = 10 * time.Second
	c.DialFunc = s.Dial
	c.OnNotice = hear
	c.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		f := pgproto3.NewFrontend(r, w)
		f.SetMaxBodyLen(maxMessage)
		return f
	}
	c.LookupFunc = func(_ context.Context, host string) ([]string, error) { return []string{host}, nil } // Dial does that
	c.DefaultQueryExecMode = pgx.QueryExecModeExec                                                       // poolers between us and the server know no prepared statements
	return c, nil
}

// fill puts the account of the connection in. The fields count for more than what a URL says,
// because they are what a rotation changes.
func fill(c *pgx.ConnConfig, s *driver.Settings) {
	put := func(at *string, mark, value string) {
		if strings.Contains(*at, mark) {
			*at = strings.ReplaceAll(*at, mark, value)
		} else if value != "" {
			*at = value
		}
	}
	put(&c.User, userMark, s.Username)
	put(&c.Password, passwordMark, s.Password)
}

// with adds settings to a connection string.
func with(text string, more map[string]string) string {
	address := strings.HasPrefix(text, "postgres://") || strings.HasPrefix(text, "postgresql://")
	for key, value := range more {
		switch {
		case !address:
			text += fmt.Sprintf(" %s='%s'", key, value)
		case strings.Contains(text, "?"):
			text += "&" + key + "=" + value
		default:
			text += "?" + key + "=" + value
		}
	}
	return text
}

// has reports whether a connection string has no other keys than those.
func has(text string, keys []string) bool {
	_, err := pgconn.ParseConfigWithOptions(text, pgconn.ParseConfigOptions{ConnStringAllowedKeys: keys})
	return err == nil || !strings.Contains(err.Error(), "ConnStringAllowedKeys")
}

// given reports whether a connection string has a key.
func given(text, key string) bool {
	var others []string
	for _, k := range keys {
		if k != key && k != "ssl" {
			others = append(others, k)
		}
	}
	return !has(text, others)
}

// hosts are all that a connection may be made to.
func hosts(c *pgx.ConnConfig) []string {
	all := []string{c.Host}
	for _, f := range c.Fallbacks {
		all = append(all, f.Host)
	}
	return all
}

func recipients(c *pgx.ConnConfig) driver.Recipients {
	all := driver.Recipients{address(c.Host, c.Port): c.TLSConfig}
	for _, f := range c.Fallbacks { // with sslmode=prefer, the second one has the same address and no TLS
		all[address(f.Host, f.Port)] = f.TLSConfig
	}
	return all
}

func address(host string, port uint16) string {
	return net.JoinHostPort(host, strconv.Itoa(int(port)))
}

// secure uses the settings for TLS wherever the URL wants it.
func secure(c *pgx.ConnConfig, t *tls.Config) error {
	if c.TLSConfig == nil {
		return errPlain
	}
	c.TLSConfig = merge(c.TLSConfig, t, c.Host)
	for _, f := range c.Fallbacks {
		if f.TLSConfig == nil {
			return errPlain
		}
		f.TLSConfig = merge(f.TLSConfig, t, f.Host)
	}
	return nil
}

// merge returns the settings for one host. By sslmode=require and verify-ca the server's name does
// not count, as in libpq.
func merge(parsed, t *tls.Config, host string) *tls.Config {
	if parsed == nil {
		return nil
	}
	t = t.Clone()
	if t.ServerName == "" {
		t.ServerName = host
	}
	if parsed.InsecureSkipVerify && !t.InsecureSkipVerify {
		t.InsecureSkipVerify = true
		t.VerifyConnection = func(state tls.ConnectionState) error { return verifyChain(state, t.RootCAs) }
	}
	return t
}

func verifyChain(state tls.ConnectionState, roots *x509.CertPool) error {
	if len(state.PeerCertificates) == 0 {
		return errors.New("the server has no certificate")
	}
	between := x509.NewCertPool()
	for _, c := range state.PeerCertificates[1:] {
		between.AddCert(c)
	}
	_, err := state.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: between})
	return err
}

// session names the connections of one leader: "conclave OWNER TERM". Names of later terms are
// greater.
func session(s *driver.Settings) string {
	if s.Owner == "" {
		return "conclave"
	}
	return fmt.Sprintf("%s%020d", sessions(s), s.Term)
}

// sessions is what the names of an owner's connections begin with.
func sessions(s *driver.Settings) string {
	sum := sha256.Sum256([]byte(s.Owner))
	return fmt.Sprintf("conclave %x ", sum[:8])
}
