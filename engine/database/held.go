package database

import (
	"cmp"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// held returns the passwords of a connection or static role that the database may accept.
func held(call *engine.Call) (all []engine.Held, err error) {
	var r interface {
		GetCurrent() *peerv1.DatabaseLogin
		GetPending() *peerv1.DatabaseLogin
	}
	switch prefix, name, _ := strings.Cut(call.Path, "/"); prefix + "/" {
	case configPath:
		r, err = connectionNamed(call.Tx, name)
	case staticPath:
		reportLogins(call.Tx, name)
		r, err = staticRole(call.Tx, name)
	default:
		return nil, nil
	}
	if fault.Is(err, fault.NotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for _, login := range []*peerv1.DatabaseLogin{r.GetCurrent(), r.GetPending()} {
		if login.GetPassword() != "" {
			all = append(all, engine.Held{Data: []byte(login.Password), Current: true})
		}
	}
	return all, nil
}

// reportLogins reports nothing after an error, which leaves a leak open.
func reportLogins(tx engine.Tx, name string) {
	observer, ok := tx.(exposure.Observer)
	if !ok {
		return
	}
	r, err := staticRole(tx, name)
	if err != nil {
		return
	}
	if c, err := connectionNamed(tx, r.Role.DbName); err == nil {
		observer.ObserveLogin(c.Config.ConnectionUrl, r.Role.Username)
		observer.ObserveLogin(c.Config.ConnectionUrl, cmp.Or(r.Role.AlternateUsername, r.Role.Username))
	}
}
