package core

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/backup"
	"github.com/conclave-secrets/conclave/core/operate/health"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// advice lists what the cluster lacks for production. These are not alarms, because an alarm stops
// 'conclave operator upgrade-check', and a team may accept any of these risks.
func (c *Core) advice(v *state.View, s *conclavev1.StatusResponse, now time.Time) []string {
	all := health.LayoutAdvice(c.members.List(v), len(s.Seals) > 0)
	warn := func(lacks bool, text string) {
		if lacks && !s.Passive { // only the primary can follow the advice
			all = append(all, text)
		}
	}
	warn(v.Index(mount.ProfilePath) == nil, "the cluster does not have the production profile; run 'conclave operator profile show'")
	if len(s.ShareChecks) < int(s.Shares) { // a follower cluster has its own shares
		all = append(all, fmt.Sprintf("holders have verified %d of %d key shares; each holder must run 'conclave operator share verify'", len(s.ShareChecks), s.Shares))
	}
	if operators, err := c.countOperators(v, now); err != nil {
		warn(true, "cannot count the operators: "+fault.From(err).Msg+"; run 'conclave operator cert list'")
	} else {
		warn(operators < 2, "fewer than two operators have a certificate with full access; run 'conclave auth invite NAME --operator'")
	}
	warn(s.FirstRootToken != "", "the initial root token is still valid, although 'conclave operator generate-root' can create one when needed; "+
		"once every operator can log in, run 'conclave token revoke "+advice.Quote(s.FirstRootToken)+"'")

	var node NodeFacts
	if c.cfg.Facts != nil {
		node = c.cfg.Facts()
	}
	warn(!node.Scraped && !c.webhooks.ReceivesAlarms(v), "no webhook receives alarms, and nothing scrapes this node's /metrics; "+
		`run 'conclave webhook create alarms @URL_FILE --format slack --event "alarm.*"', or set up Prometheus`)
	return slices.Concat(all, node.Advice, backup.Advice(v, now))
}

// NodeFacts is the server's contribution to the advice in the status.
type NodeFacts struct {
	// Scraped reports whether a monitor has recently read the node's metrics.
	Scraped bool
	Advice  []string
}

// countOperators counts the people who have a usable certificate with full access. Certificates
// with the same name or entity belong to one person.
func (c *Core) countOperators(v *state.View, now time.Time) (int, error) {
	certificates, err := c.authority.Certificates(v, now)
	names, people := map[string]bool{}, map[string]bool{}
	for _, cert := range certificates {
		if cert.Role != conclavev1.Role_ROLE_OPERATOR || len(cert.Policies) > 0 {
			continue
		}
		person := cert.Name
		if cert.EntityId != "" {
			entity, failed := c.identities.Find(v.Begin(false), cert.EntityId)
			if err = cmp.Or(err, failed); entity == nil || entity.Disabled {
				continue
			}
			person = entity.Name
		}
		names[cert.Name], people[person] = true, true
	}
	return min(len(names), len(people)), err
}
