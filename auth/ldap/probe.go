package ldap

import (
	"context"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/directory"
)

// probe runs the searches of a login for a user who need not exist.
func probe(call *engine.Call) (engine.Probe, error) {
	c, err := loadConfig(call.Tx)
	if err != nil {
		return nil, err
	}
	client := directory.Client{Settings: c, Loopback: !call.Options.Tenant, Passwords: []string{c.Bindpass}}
	return func(ctx context.Context) (string, error) {
		if !c.canSearch() {
			return "only the connection is tested, because searches need a user's password", client.Probe(ctx, func(*directory.Conn) error { return nil })
		}
		return "", client.Probe(ctx, func(conn *directory.Conn) error {
			const name = "conclave-import-verify"
			conn.Deref = dereferencing[c.DereferenceAliases]
			s := session{c, conn}
			_, err := s.find(name)
			if err == nil && c.Binddn != "" && !c.UseTokenGroups { // otherwise it takes a real user
				_, err = s.groupsOf(&person{name: name, dn: "cn=" + name + "," + c.Userdn})
			}
			return err
		})
	}, nil
}
