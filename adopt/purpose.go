//go:build linux

package adopt

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net/url"
	"strings"

	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/exposure/logins"
)

// peer is what a file says about the system that accepts a password.
type peer struct{ kind, host, port, user string }

func sectionOf(f codec.Field) string { return f.Name[:strings.LastIndexAny(f.Name, "._")+1] }

// peerOf reads the URL around a field, or else the keys beside it.
func peerOf(fields []codec.Field, f codec.Field) (p peer) {
	for _, d := range fields {
		key, beside := strings.CutPrefix(d.Name, sectionOf(f))
		u, err := url.Parse(d.Value)
		isURL := err == nil && u.Host != ""
		if isURL && d.Start <= f.Start && f.End <= d.End {
			return peer{u.Scheme, u.Hostname(), u.Port(), u.User.Username()}
		}
		if !beside {
			continue
		}
		switch strings.ToLower(key) {
		case "host", "hostname", "server", "address", "addr", "socket", "url", "uri", "dsn", "endpoint":
			if p.host = d.Value; isURL {
				p.kind, p.host, p.port = u.Scheme, u.Hostname(), cmp.Or(u.Port(), p.port)
			}
		case "port":
			p.port = d.Value
		case "user", "username", "login":
			p.user = d.Value
		}
	}
	return p
}

// purposeOf is equal for two places only with evidence that an equal value is one credential: the
// same key, remote host and user, or else the same place in a file of the same service. The field
// is zero for a whole file.
func (p *Plan) purposeOf(c *candidate, f codec.Field) string {
	var to peer
	namesakes, position := 0, 0
	if c.places != nil {
		decoded, _ := codec.Decode(c.path, c.Data)
		to = peerOf(decoded.Fields, f)
	}
	for _, other := range c.places {
		if other.Name == f.Name {
			if namesakes++; other.Start < f.Start {
				position++
			}
		}
	}
	if strings.Contains(fmt.Sprint(to), f.Value) || strings.ContainsAny(to.host, "@=${") { // no digest of a password
		to = peer{}
	}
	text := fmt.Sprintf("%q %q", keyOf(f), to)
	if logins.IsLocal(to.host) || to.user == "" || namesakes > 1 {
		text += fmt.Sprintf("%q %q %d", p.host.Service, strings.TrimPrefix(c.path, strings.TrimSuffix(p.host.Root, "/")), position)
	}
	return fmt.Sprintf("%.12x", sha256.Sum256([]byte(text)))
}
