package database

import (
	"context"
	"net"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Several connections can lead to one server, and one connection to several servers over time. A
// server is identified by its address.

// addresses returns the sorted host:port pairs of a connection, or none if its settings are
// invalid.
func (t *target) addresses() (all []string) {
	to, err := t.recipients()
	if err != nil {
		return nil
	}
	for address := range to {
		if host, port, _ := net.SplitHostPort(address); host == "127.0.0.1" || host == "::1" {
			address = net.JoinHostPort("localhost", port)
		}
		all = append(all, strings.ToLower(address))
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(address string) bool { return slices.Contains(b, address) })
}

// database returns the database that statements run in.
func (t *target) database() string {
	s, err := settingsOf(t.Config, t.Current, t.options)
	if err != nil || t.kind.Details == nil {
		return ""
	}
	at, err := t.kind.Details(s)
	if err != nil {
		return ""
	}
	return at.Database
}

// siblings returns the other connections of the mount to the same server, including deleted ones
// that still have accounts.
func (d *databases) siblings(tx engine.Tx, t *target) (all []*target, err error) {
	own := t.addresses()
	for path := range tx.Scan(connectionPath, "") {
		c, err := connectionAt(tx, strings.TrimPrefix(path, connectionPath))
		if err != nil {
			return nil, err
		}
		if c.id == t.id || c.hidden && !some(accounts(tx, c.id)) {
			continue
		}
		if other, err := d.target(c, t.options); err == nil && overlap(own, other.addresses()) {
			all = append(all, other)
		}
	}
	return all, nil
}

// succeeds reports whether a connection can revoke the accounts of a deleted sibling.
func (t *target) succeeds(deleted *target) bool {
	return deleted.hidden && !t.hidden && t.database() == deleted.database()
}

// withSuccessors returns a connection and, if it was deleted, the connections that succeed it. No
// route can correct the settings of a deleted connection.
func (d *databases) withSuccessors(tx engine.Tx, t *target) ([]*target, error) {
	if !t.hidden {
		return []*target{t}, nil
	}
	others, err := d.siblings(tx, t)
	return append([]*target{t}, slices.DeleteFunc(others, func(other *target) bool { return !other.succeeds(t) })...), err
}

// describe names a connection in a message.
func describe(tx engine.Tx, t *target) string {
	for path := range tx.Scan(configPath, "") {
		if r, ok, _ := tx.Get(path); ok && string(r.Value) == t.id {
			return "connection " + strings.TrimPrefix(path, configPath)
		}
	}
	return "a deleted connection that still has leases"
}

// checkNoOtherLogin rejects the rotation of an account that another connection logs in with. That
// connection would be locked out, and nobody would know the password to give it.
func (d *databases) checkNoOtherLogin(tx engine.Tx, t *target, usernames ...string) error {
	others, err := d.siblings(tx, t)
	for _, other := range others {
		if name := other.Current.Username; name != "" && slices.Contains(usernames, name) && (name != t.Current.Username || !t.succeeds(other)) {
			return fault.New(fault.Precondition, "%s logs in with this account, and a rotation would lock it out; give each connection its own account", describe(tx, other))
		}
	}
	return err
}

// staticRoleOnServer names a static role that rotates one of the accounts through any connection to
// the server, or returns "".
func (d *databases) staticRoleOnServer(tx engine.Tx, t *target, usernames ...string) (string, error) {
	others, err := d.siblings(tx, t)
	if err != nil {
		return "", err
	}
	for _, c := range append(others, t) {
		name, err := staticRoleOf(tx, c.id, func(r *conclavev1.DatabaseStaticRole) bool {
			return slices.ContainsFunc(usernames, func(username string) bool { return has(r, username) })
		})
		if err != nil || name != "" {
			return name, err
		}
	}
	return "", nil
}

// recordOrigin stores the server of a new account in the account's record.
func recordOrigin(tx engine.Tx, t *target, username string, addresses []string) {
	tx.Put(accountPath+subject(t.id, username), &engine.Record{Value: []byte(strings.Join(addresses, ","))})
}

// originOf returns the addresses at which an account was created. Release 0.2.0 stored none.
func originOf(tx engine.Tx, connection, username string) ([]string, error) {
	r, ok, err := tx.Get(accountPath + subject(connection, username))
	if err != nil || !ok || len(r.Value) == 0 {
		return nil, err
	}
	return strings.Split(string(r.Value), ","), nil
}

// warnIfMoved warns that the accounts of a connection stay on its former server.
func (d *databases) warnIfMoved(call *engine.Call, before *connection, now *target) {
	former, err := d.target(before, call.Options)
	if err == nil && some(accounts(call.Tx, now.id)) && !overlap(former.addresses(), now.addresses()) {
		call.Warn("The connection has accounts at %s, and now revokes them only at the new address; if the former server keeps running, drop them there",
			strings.Join(former.addresses(), ", "))
	}
}

// replicaWarning returns what a revocation misses on the replicas of a server, or "".
func replicaWarning(ctx context.Context, server driver.Server) (string, error) {
	replicated, ok := server.(driver.Replicated)
	if !ok {
		return "", nil
	}
	has, err := replicated.HasReplicas(ctx)
	if has {
		return "The server has replicas. A revocation closes sessions only on this server, so a session that is open on a replica can keep reading", nil
	}
	if engine.IsRejected(err) { // the connection may not see them
		err = nil
	}
	return "", err
}
