package mysql

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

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

// allowed are the parameters of a URL that mean something here. Others would become statements, or
// let the server read files of the node.
var allowed = []string{"tls", "timeout", "readTimeout", "writeTimeout", "charset", "collation", "parseTime", "loc", "allowNativePasswords", "allowCleartextPasswords"}

var (
	errURL = fault.New(fault.Invalid, "connection_url must have the form {{username}}:{{password}}@tcp(host:3306)/; "+
		"set the credentials in the fields username and password")
	errParameter = fault.New(fault.Invalid, "connection_url has an unsupported parameter; supported: %s", strings.Join(allowed, ", "))
	errUser      = fault.New(fault.Invalid, "the connection needs the username and password of an account with CREATE USER")
	errPlain     = fault.New(fault.Invalid, "connection_url disables TLS, but TLS settings are given; remove one of them")
)

// configure turns settings into those of the client. It asks no server.
func configure(s *driver.Settings) (*mysql.Config, error) {
	text := strings.NewReplacer("{{username}}", userMark, "{{password}}", passwordMark).Replace(s.URL)
	_, parameters, _ := strings.Cut(text[strings.LastIndexByte(text, '/')+1:], "?")
	mode := ""
	for p := range strings.SplitSeq(parameters, "&") {
		name, value, _ := strings.Cut(p, "=")
		if p != "" && !slices.Contains(allowed, name) {
			return nil, errParameter
		}
		if name == "tls" {
			mode = value
		}
	}
	c, err := mysql.ParseDSN(text)
	if err != nil || text == "" || !strings.Contains(text, "(") || c.Net != "tcp" {
		return nil, errURL
	}
	fill(c, s)
	host, _, _ := net.SplitHostPort(c.Addr)
	if c.User == "" {
		return nil, errUser
	}
	switch {
	case s.TLS != nil && mode == "false":
		return nil, errPlain
	case s.TLS != nil:
		c.TLS, c.AllowFallbackToPlaintext = s.TLS.Clone(), false
	case mode == "" && !s.AllowInsecure && !loopback.Is(host):
		c.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	if c.TLS != nil && c.TLS.ServerName == "" {
		c.TLS.ServerName = host
	}
	if c.Timeout == 0 {
		c.Timeout = 10 * time.Second
	}
	c.DialFunc = s.Dial
	c.Logger = new(mysql.NopLogger)
	// Templates are read by these rules.
	c.Params = map[string]string{"sql_mode": "'STRICT_TRANS_TABLES,NO_ENGINE_SUBSTITUTION'"}
	return c, c.Apply(mysql.Charset("utf8mb4", ""))
}

// fill puts the account of the connection in. The fields count for more than what a URL says,
// because they are what a rotation changes.
func fill(c *mysql.Config, s *driver.Settings) {
	put := func(at *string, mark, value string) {
		if strings.Contains(*at, mark) {
			*at = strings.ReplaceAll(*at, mark, value)
		} else if value != "" {
			*at = value
		}
	}
	put(&c.User, userMark, s.Username)
	put(&c.Passwd, passwordMark, s.Password)
}

// mark is a comment before each statement, by which the next leader finds those under way:
//
//	/* conclave OWNER TERM */
//
// Those of later terms are greater.
func mark(s *driver.Settings) string {
	if s.Owner == "" {
		return ""
	}
	return fmt.Sprintf("%s%020d */ ", marks(s), s.Term)
}

// marks is what the comments of an owner begin with.
func marks(s *driver.Settings) string {
	sum := sha256.Sum256([]byte(s.Owner))
	return fmt.Sprintf("/* conclave %x ", sum[:8])
}
