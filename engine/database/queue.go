package database

import (
	"strings"

	"github.com/conclave-secrets/conclave/engine"
)

// queueOf gives each connection its own queue. Creations and drops grant and revoke privileges on
// shared objects, so they can collide.
func queueOf(in *engine.Intent) engine.Target {
	connection, _, _ := strings.Cut(in.Subject, "/")
	return engine.Target{Name: connection, Serial: in.Kind == createAccount || in.Kind == dropAccount}
}
