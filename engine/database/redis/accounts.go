package redis

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/redis/go-redis/v9"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// hash is how Redis keeps a password, and takes it.
func hash(password string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(password))) }

// checkName refuses names that would break the file of users, so that the server could not start
// again.
func checkName(name string) error {
	if name == "" || strings.ContainsAny(name, `"'\`) || strings.ContainsFunc(name, func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) }) {
		return fault.New(fault.Precondition, "Redis: usernames must not contain spaces or quotes; change username_template")
	}
	return nil
}

// save writes the users to the file of the server, if it has one.
func save(ctx context.Context, c *redis.Client) error {
	err := c.Do(ctx, "ACL", "SAVE").Err()
	if lacksFile(err) {
		return nil
	}
	return err
}

// passwords returns the hashes of a user's passwords, and whether there is such a user.
func passwords(ctx context.Context, c *redis.Client, name string) (hashes []string, there bool, err error) {
	answer, err := c.Do(ctx, "ACL", "GETUSER", name).Slice()
	if errors.Is(err, redis.Nil) {
		return nil, false, nil
	}
	for i := 0; i+1 < len(answer); i += 2 {
		if list, ok := answer[i+1].([]any); ok && answer[i] == "passwords" {
			for _, one := range list {
				hashes = append(hashes, fmt.Sprint(one))
			}
		}
	}
	return hashes, true, err
}

var errNoPassword = engine.Reject(fault.New(fault.Precondition, "Redis: client certificates are not supported; use credential_type=password"))

// Create succeeds with a warning if only a replica fails.
func (s *server) Create(ctx context.Context, a *driver.Account, st *driver.Statements) error {
	rules, err := rulesOf(st.Creation)
	switch err = cmp.Or(err, checkName(a.Name)); {
	case err != nil:
		return engine.Reject(err)
	case a.Password == "":
		return errNoPassword
	case s.cluster:
		return engine.Reject(errCluster)
	}
	command := []any{"ACL", "SETUSER", a.Name, "reset", "on", "#" + hash(a.Password)}
	for _, one := range rules {
		command = append(command, one)
	}
	others, err := s.each(ctx, nil, func(ctx context.Context, c *redis.Client) error {
		known, there, err := passwords(ctx, c, a.Name)
		if err != nil {
			return err
		}
		if there && !slices.Contains(known, hash(a.Password)) {
			return engine.Reject(fault.New(fault.AlreadyExists, "Redis: an account with this name already exists; change username_template to generate unique names"))
		}
		return s.set(ctx, c, a.Name, command)
	})
	if failure := others.failure(); failure != "" {
		return driver.Warning("The account may not work on all Redis servers: " + failure)
	}
	return err
}

// set changes a user on one server.
func (s *server) set(ctx context.Context, c *redis.Client, name string, command []any) error {
	if err := s.record(ctx, c, name); err != nil {
		return err
	}
	if err := c.Do(ctx, command...).Err(); err != nil {
		return err
	}
	return save(ctx, c)
}

// Renew has nothing to do, because users have no end there.
func (s *server) Renew(context.Context, *driver.Account, *driver.Statements) error { return nil }

// SetPassword keeps both passwords valid until all replicas have the new one. So one of them works
// everywhere if a replica fails meanwhile.
func (s *server) SetPassword(ctx context.Context, a *driver.Account, _ *driver.Statements) error {
	if a.Password == "" {
		return errNoPassword
	}
	l, err := s.ledger(ctx)
	if err != nil {
		return err
	}
	if err := s.mayRotate(ctx, l, a); err != nil {
		return err
	}
	for _, how := range [][]any{{"#" + hash(a.Password)}, {"resetpass", "#" + hash(a.Password)}} {
		others, err := s.each(ctx, l.addresses(), func(ctx context.Context, c *redis.Client) error {
			if _, there, err := passwords(ctx, c, a.Name); err != nil || !there {
				return cmp.Or(err, errNoUser)
			}
			return s.set(ctx, c, a.Name, append([]any{"ACL", "SETUSER", a.Name}, how...))
		})
		if failure := others.failure(); failure != "" {
			err = rejectFor(failure)
		}
		if err != nil {
			return fault.From(err) // no rejection: some servers may have the password
		}
	}
	return nil
}

// errNoUser prevents ACL SETUSER, which would create the user.
var errNoUser = engine.Reject(fault.New(fault.Precondition, "Redis: the user does not exist"))

// mayRotate rejects a rotation that some server would miss or forget. A replica with the former
// password of the connection could never be managed again.
func (s *server) mayRotate(ctx context.Context, l ledger, a *driver.Account) error {
	begun := false
	others, err := s.each(ctx, l.addresses(), func(ctx context.Context, c *redis.Client) error {
		known, there, err := passwords(ctx, c, a.Name)
		if err != nil || !there {
			return cmp.Or(err, errNoUser)
		}
		begun = begun || slices.Contains(known, hash(a.Password))
		if a.Name == s.settings.Username && lacksFile(c.Do(ctx, "ACL", "SAVE").Err()) {
			return rejectFor(noFile)
		}
		return nil
	})
	if failure := others.failure(); failure != "" {
		err = rejectFor(failure)
	}
	if begun {
		return nil
	}
	return err
}

// Lock leaves the work to Remove. ACL DELUSER closes the sessions too, and nothing that an account
// does can make it fail.
func (s *server) Lock(context.Context, string, *driver.Statements) error { return nil }

// EndSessions also closes the sessions on replicas.
func (s *server) EndSessions(ctx context.Context, name string) error {
	l, err := s.ledger(ctx)
	if err != nil {
		return err
	}
	others, err := s.each(ctx, l.addresses(), func(ctx context.Context, c *redis.Client) error {
		if _, there, err := passwords(ctx, c, name); err != nil || !there {
			return err
		}
		return c.Do(ctx, "CLIENT", "KILL", "USER", name, "SKIPME", "yes").Err()
	})
	if failure := others.failure(); failure != "" {
		return rejectFor(failure)
	}
	return err
}

// Remove is done when all servers that got the account have deleted it.
func (s *server) Remove(ctx context.Context, name string, _ *driver.Statements) error {
	l, unread := s.ledger(ctx)
	if unread != nil && !engine.IsRejected(unread) {
		return unread
	}
	holding := l.holding(name)
	var unsaved error // must not keep the replicas from deleting the account
	others, err := s.each(ctx, holding, func(ctx context.Context, c *redis.Client) error {
		if err := c.Do(ctx, "ACL", "DELUSER", name).Err(); err != nil {
			return err
		}
		err := save(ctx, c)
		if c.Options().Addr == s.address {
			unsaved, err = explain(err), nil
		} else if _, recorded := l[c.Options().Addr]; err == nil && !recorded {
			err = s.recordUsers(ctx, l, c)
		}
		return err
	})
	if err = cmp.Or(err, unsaved, unread); err != nil {
		return err
	}
	if err := s.forget(ctx, l, others, name); err != nil {
		return err
	}
	for _, address := range holding {
		if others[address] != nil {
			return engine.Reject(others[address])
		}
	}
	if failure := others.failure(); failure != "" {
		return driver.Warning("The account is deleted, but a Redis server that is not known to have it could not be checked: " + failure)
	}
	for _, address := range l.addresses() {
		if _, visited := others[address]; !visited { // not dialed: that could delay every revocation
			return driver.Warning(fmt.Sprintf("The account is deleted, but the replica %s is disconnected and could not be checked. If the users of the primary were copied to it, "+
				"run ACL DELUSER %s there; if it is permanently gone, run ACL DELUSER %s%[1]s on the primary", address, name, ledgerPrefix))
		}
	}
	return nil
}

// Accounts are those of all servers that respond.
func (s *server) Accounts(ctx context.Context) ([]string, error) {
	all := map[string]bool{}
	_, err := s.each(ctx, nil, func(ctx context.Context, c *redis.Client) error {
		names, err := c.Do(ctx, "ACL", "USERS").StringSlice()
		for _, name := range names {
			if !strings.HasPrefix(name, ledgerPrefix) {
				all[name] = true
			}
		}
		return err
	})
	return slices.Sorted(maps.Keys(all)), err
}

func (s *server) Login(ctx context.Context, a *driver.Account) error {
	o := s.options(s.address, a.Name, a.Password)
	c := redis.NewClient(o)
	defer func() { _ = c.Close() }()
	err := c.Ping(ctx).Err()
	if denied(err) { // to send PING, which comes after the password
		return nil
	}
	if err = explain(err); fault.Is(err, fault.Unauthenticated) {
		return fault.New(fault.Unauthenticated, "Redis rejected the password of the user")
	}
	return err
}
