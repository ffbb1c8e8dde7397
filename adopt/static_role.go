//go:build linux

package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const staticCreds = "/static-creds/"

var rolePath = lazyregexp.New(`^[\w/-]+/static-creds/[a-z0-9.-]+$`)

// roleName has the form TEAM.ENV.NAME, which the team's roles can read.
func (s *secret) roleName() string {
	app := strings.Split(s.app(), "/")
	return app[0] + "." + app[2] + "." + app[1] + "-" + s.name()
}

func (o RotateOptions) connection() (mount, name string) {
	mount, name = path.Split(o.Connection)
	return cmp.Or(strings.Trim(mount, "/"), "database"), name
}

func (h *Host) rolePassword(ctx context.Context, role string) (string, error) {
	if !rolePath.MatchString(role) {
		return "", fmt.Errorf("the field %s of a secret names no static credentials; roll the secret back", roleField)
	}
	var creds struct{ Password string }
	err := h.call(ctx, "read", role, &creds)
	return creds.Password, err
}

func (h *Host) grantRole(ctx context.Context, app string, s *secret, role string) error {
	return h.grant(ctx, app, s, "-role", role+"#"+passwordField)
}

// checkConnection guards against changing an account of the same name in another database.
func (x *Rotation) checkConnection(ctx context.Context, s *secret) ([]string, error) {
	if x.options.Connection == "" {
		return nil, nil
	}
	mount, name := x.options.connection()
	config, err := x.host.Cluster.Call(ctx, "read", mount+"/config/"+name, nil)
	if err != nil {
		return nil, fmt.Errorf("%w; ask an operator, or omit --connection", err)
	}
	address := net.JoinHostPort(s.account.Server(), s.account.Port)
	if !slices.Contains(strings.FieldsFunc(string(config), func(r rune) bool { return strings.ContainsRune(`@/()?",`, r) }), address) {
		return []string{fmt.Sprintf("the connection %s does not name %s, so it may reach another database", name, address)}, nil
	}
	return nil, nil
}

// rotateRole points the secret at a static role, which templates follow, and then rotates the role.
// The version with the pointer keeps the password from before the rotation, for verify.
func (x *Rotation) rotateRole(ctx context.Context, s *secret) error {
	h := x.host
	stored, err := h.Cluster.KV(s.Mount).Get(ctx, s.Path)
	if err != nil {
		return err
	}
	if s.role != "" && s.unverified() && stored.Field(passwordField) == inRole {
		return nil
	}
	if s.role == "" || !s.unverified() || stored.Field(passwordField) == s.value {
		if err := x.changeRole(ctx, s); err != nil {
			return err
		}
	}
	return h.point(ctx, s, s.role, inRole)
}

// inRole takes the place of a password that only the static role has.
const inRole = "(see static_role)"

func (h *Host) point(ctx context.Context, s *secret, role, password string) error {
	return h.supersede(ctx, s, client.Object(map[string]string{roleField: role, passwordField: password}))
}

func (x *Rotation) changeRole(ctx context.Context, s *secret) error {
	h, role, old := x.host, s.role, s.value
	// --force covers only the agents that the person was told about.
	forced := x.options.Force && h.confirmed(ctx, s) != nil
	err := x.preflight(ctx, s)
	if err == nil && role == "" {
		role, err = x.createRole(ctx, s)
	}
	if err == nil {
		err = h.point(ctx, s, role, old)
	}
	if err != nil {
		return err
	}
	h.Log("%s follows %s", s.name(), role)
	if err := await(ctx, h.Wait, func() error { return h.confirmed(ctx, s) }); err != nil && !forced {
		return fmt.Errorf("not rotated yet: %w", err)
	}
	if _, err := h.Cluster.Call(ctx, "write", strings.Replace(role, staticCreds, "/rotate-role/", 1), nil); err != nil {
		return fmt.Errorf("%w; repeat the command as somebody who may rotate the static role", err)
	}
	h.Log("rotated %s", role)
	return nil
}

func (x *Rotation) createRole(ctx context.Context, s *secret) (string, error) {
	h := x.host
	mount, connection := x.options.connection()
	role := mount + staticCreds + s.roleName()
	password, err := h.rolePassword(ctx, role)
	if errors.Is(err, client.ErrNotFound) {
		_, err = h.Cluster.Call(ctx, "write", mount+"/static-roles/"+s.roleName(), map[string]any{
			"db_name": connection, "username": s.account.User, "password": s.value, "skip_import_rotation": true, "rotation_period": 30 * 24 * 3600,
			"owner": path.Dir(h.Service), "environment": h.Environment,
		})
	} else if err == nil && password != s.value {
		err = errors.New("it exists with another password; delete it first")
	}
	if err != nil {
		return "", fmt.Errorf("cannot create the static role %s: %w", s.roleName(), err)
	}
	apps := []string{s.app()}
	for _, server := range s.servers() {
		if appName.MatchString(server.App) {
			apps = append(apps, server.App)
		}
	}
	for _, app := range union(apps) {
		if err := h.grantRole(ctx, app, s, role); err != nil {
			return "", fmt.Errorf("%w; repeat the command, or delete the static role before it rotates", err)
		}
	}
	return role, nil
}
