//go:build accept && linux

package teamyear

import (
	"fmt"
	"path"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// contractor gives somebody one service for a minute, during which a teammate changes references.
func (y *year) contractor() bool {
	app, name := pick(y, y.apps), fmt.Sprintf("contractor%03d", len(y.everyone))
	y.everyone = append(y.everyone, name)
	y.as(lead).Write("sys/teams/web/add-limited", `{"member": %q, "role": "developer", "environments": %q, "service": %q, "ttl_seconds": 60}`,
		name, app.environment(), path.Dir(app.app()))
	if s, found := y.targetFor(app); found {
		y.set(app, pick(y, names), referenceTo(s, pick(y, keys(s.current()))))
	}
	y.compareRun(name, app)
	for _, s := range y.secrets() {
		isTarget := slices.ContainsFunc(keys(app.current()), func(v string) bool { return app.current()[v].target == s.path })
		y.expect(s == app || isTarget || !y.Served(y.token(name), s.path), "the contractor of %s reads %s", app.app(), s.path)
	}
	y.Advance(time.Minute)
	for _, s := range y.secrets() {
		y.expect(!y.Served(y.token(name), s.path), "a contractor reads %s after the expiry", s.path)
	}
	y.who = name
	y.compareLeaver(y.Must(engine.Write, "sys/access/offboard", &conclavev1.OffboardRequest{Person: name}).(*conclavev1.MemberReport))
	return true
}

// temporaryEnvironment must leave nothing that a report shows, or that blocks the name.
func (y *year) temporaryEnvironment() bool {
	const qa, config = `{"environment": "qa"}`, "web/orders/qa/config"
	admin := y.as(lead)
	admin.Write("sys/teams/web/add-environment", qa)
	admin.Write("sys/variables/web/orders/qa", `{"set": [{"name": "KEY", "value": %q}]}`, y.key().text)
	y.expect(y.Served(y.token(lead), config) && !y.Served(y.token(y.who), config), "a new environment is not just for its admin")
	admin.Rejects(engine.Write, "sys/teams/web/remove-environment", qa, "is not empty")
	y.ok(y.sdk(lead).KV("secret").Purge(y.Context(), config))
	admin.Write("sys/teams/web/remove-environment", qa)
	return true
}
