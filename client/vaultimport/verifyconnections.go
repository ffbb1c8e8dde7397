package vaultimport

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"
)

// connections are the servers that the source's mounts use.
type connections struct {
	paths, connected []string
	failed           []Left
}

// findConnections notes what the cluster must reach for a mount of the source.
func (v verifier) findConnections(ctx context.Context, at string, m mount) error {
	config := at + "/config"
	switch m.Type {
	case "database":
		names, err := v.from.list(ctx, config)
		for _, name := range names {
			v.connections.paths = append(v.connections.paths, config+"/"+name)
		}
		return err
	case "aws": // Vault needs no configuration, because it can use its machine's credentials
	case "ldap", "openldap", "jwt", "oidc", "kubernetes":
		fields, err := v.settings(ctx, config)
		if err == nil && len(fields) == 0 {
			return nil
		}
	default:
		return nil
	}
	v.connections.paths = append(v.connections.paths, at)
	return nil
}

// checkConnections has the cluster contact each server. A connection that cannot be tested has
// failed.
func (v verifier) checkConnections(ctx context.Context) error {
	c := v.connections
	err := inParallel(ctx, c.paths, func(ctx context.Context, path string) error {
		result := v.checkConnection(ctx, path)
		if result.NotCovered != "" {
			v.remark(path, "%s", result.NotCovered)
		}
		v.mu.Lock()
		defer v.mu.Unlock()
		if result.Connected {
			c.connected = append(c.connected, path)
		} else if result.Error != "" {
			c.failed = append(c.failed, Left{Path: path, Reason: result.Error})
		}
		return ctx.Err()
	})
	if len(c.connected) > 0 {
		v.remark("connections", "only the leader connects, so allow the other nodes too; the statements of roles and the passwords of static roles are not tested")
	}
	slices.Sort(c.connected)
	sortLeft(c.failed)
	return err
}

type checkResult struct {
	Connected  bool
	Error      string
	NotCovered string `json:"not_covered"`
}

func (v verifier) checkConnection(ctx context.Context, path string) (result checkResult) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute) // longer than the leader waits for a server
	defer cancel()
	route := "sys/imports/" + cmp.Or(v.imported.ledgerName(), "unknown") + "/check"
	data, err := v.to.Call(ctx, "read", route, map[string]string{"path": path})
	if err == nil {
		err = json.Unmarshal(data, &result)
	}
	if err != nil {
		result.Error = "it is not tested: " + err.Error()
	}
	return result
}
