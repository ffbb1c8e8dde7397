// Package redis looks after the ACL users of Redis servers.
//
// Redis copies data to its replicas, but no users, and forgets them at its end unless they are
// saved. So each change is made on the server and then on each replica, and saved there.
package redis

import (
	"context"
	"net"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// Driver returns the driver of Redis.
func Driver() *driver.Driver {
	redis.SetLogger(silent{}) // it would write to the standard error
	return &driver.Driver{
		Names:    []string{"redis", "redis-database-plugin"},
		UserName: `{{ printf "v-%s-%s-%s-%s" (.DisplayName | truncate 20) (.RoleName | truncate 20) (random 20) (unix_time) | truncate 128 }}`,
		MaxName:  128,
		Default:  driver.Statements{Creation: []string{`["~*", "+@read"]`}},
		Check: func(s *driver.Settings) (driver.Recipients, error) {
			address, err := addressOf(s)
			return driver.Recipients{address: s.TLS}, err
		},
		OmitsTLS: func(s *driver.Settings) bool { return s.TLS == nil },
		Details: func(s *driver.Settings) (*driver.Details, error) {
			address, err := addressOf(s)
			if s.TLS != nil {
				return driver.NewDetails("rediss", address, "0"), err
			}
			return driver.NewDetails("redis", address, "0"), err
		},
		CheckStatements: checkStatements,
		Open: func(ctx context.Context, s *driver.Settings) (driver.Server, error) {
			return open(ctx, s)
		},
	}
}

type silent struct{}

func (silent) Printf(context.Context, string, ...any) {}

// addressOf returns host:port.
func addressOf(s *driver.Settings) (string, error) {
	host, port := s.Fields["host"], s.Fields["port"]
	if port == "" {
		port = "6379"
	}
	if host == "" || strings.ContainsAny(host, "/@ ") || s.URL != "" {
		return "", fault.New(fault.Invalid, "a Redis connection needs host and port, and no connection_url")
	}
	return net.JoinHostPort(strings.Trim(host, "[]"), port), nil
}

func checkStatements(s *driver.Statements) error {
	if len(s.Renewal)+len(s.Revocation)+len(s.Rollback)+len(s.Rotation) > 0 {
		return fault.New(fault.Invalid, "Redis supports only creation_statements")
	}
	_, err := rulesOf(s.Creation)
	return err
}

// rule matches what a role can say of a user: keys, channels, commands and selectors. Its password
// and whether it is on are not for it. Quotes would break the file that ACL SAVE writes.
var rule = lazyregexp.New(`^([~&+-]|%[RW]{1,2}~)[^\s"'\\{}]+$|^\([^"'\\{}()\r\n]+\)$|^(allkeys|allchannels|allcommands|nocommands|resetkeys|resetchannels|sanitize-payload|skip-sanitize-payload)$`)

// rulesOf reads creation statements: a list of rules in JSON, or the rules themselves.
func rulesOf(texts []string) ([]string, error) {
	if len(texts) == 0 {
		texts = []string{`["~*", "+@read"]`}
	}
	all := driver.Expand(texts)
	for i, one := range all {
		if strings.HasPrefix(one, "[") {
			return nil, fault.New(fault.Invalid, `creation_statements must be a JSON list of ACL rules, such as ["~app:*", "+@read"]`)
		}
		if !rule.MatchString(one) {
			return nil, fault.New(fault.Invalid, "creation_statements, rule %d: valid rules name keys (~app:*), channels (&news), commands (+get, +@read) "+
				"and selectors (~app:* +get), without quotes or placeholders", i+1)
		}
	}
	return all, nil
}
