package postgresql

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

var sessionAttrs = lazyregexp.New(`[?&\s]target_session_attrs\s*=\s*'?([a-z-]+)`)

// details lists all hosts in the URL, and the parameters that say how to choose and verify one.
func details(s *driver.Settings) (*driver.Details, error) {
	c, err := configure(s)
	if err != nil {
		return nil, err
	}
	all := []string{address(c.Host, c.Port)}
	for _, f := range c.Fallbacks {
		if one := address(f.Host, f.Port); !slices.Contains(all, one) {
			all = append(all, one)
		}
	}
	d := driver.NewDetails("postgresql", all[0], cmp.Or(c.Database, c.User)) // the server's default
	query := url.Values{"sslmode": {sslmode(c)}}
	if found := sessionAttrs.FindStringSubmatch(" " + s.URL); found != nil {
		query.Set("target_session_attrs", found[1])
	}
	d.URL.Host, d.URL.RawQuery = strings.Join(all, ","), query.Encode()
	return d, nil
}

// sslmode is the mode that protects a connection as well as c is protected.
func sslmode(c *pgx.ConnConfig) string {
	for _, f := range c.Fallbacks {
		if (f.TLSConfig == nil) != (c.TLSConfig == nil) {
			return "prefer"
		}
	}
	switch t := c.TLSConfig; {
	case t == nil:
		return "disable"
	case !t.InsecureSkipVerify:
		return "verify-full"
	case t.VerifyConnection != nil || t.VerifyPeerCertificate != nil:
		return "verify-ca"
	}
	return "require"
}
