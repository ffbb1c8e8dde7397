package collect

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/iam/lockout"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/govern/effective"
	"github.com/conclave-secrets/conclave/govern/machine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/span"
)

var authenticationItem = definition{"authentication", "Authentication", (*item).authentication, []criterion{
	{
		text:  "People log in with a second factor.",
		check: (*item).checkSecondFactors,
	},
	{
		text:  "Password guessing causes a lockout.",
		check: (*item).checkLockouts, metIfNone: true,
	},
	{
		text:  "No enabled entity is inactive.",
		check: (*item).checkEntities, metIfNone: true,
	},
	{
		text:  "There is no root token, no manually created token that can be renewed forever, and no shared service credential.",
		check: (*item).checkMachines, metIfNone: true,
	},
	{
		text:  "Every AppRole SecretID expires.",
		check: (*item).checkSecretIDs, metIfNone: true,
	},
}}

func (it *item) authentication() {
	it.notCovered("People who use a token or an auth method for services, and the inactivity of users who have never logged in.",
		"Batch tokens, periodic tokens from logins, AppRole roles without a SecretID, and credentials that are shared within one network.")
}

// method is an auth method and its place.
type method struct {
	*mount.Mount
	namespace, path string
}

func (m method) has(match func(engine.Route) bool) bool {
	return slices.ContainsFunc(m.Engine.Routes, match)
}

// hasPasswords reports whether people log in with something that can be guessed.
func (m method) hasPasswords() bool {
	return m.has(func(r engine.Route) bool { return r.People && (r.Account != nil || r.FindAccount != nil) })
}

func (it *item) methods() (all []method) {
	for _, namespace := range it.namespaces() {
		if !it.permitted(namespace, policy.Read, "sys/auth") {
			continue
		}
		for at, m := range it.mounts(namespace) {
			if m.Method {
				all = append(all, method{m, namespace, at})
			}
		}
	}
	return all
}

func (it *item) checkLockouts() (examined int) {
	for _, m := range it.methods() {
		if m.hasPasswords() {
			it.checkLockout(m)
			examined++
		}
	}
	return examined
}

func (it *item) checkLockout(m method) {
	failures, lasts := lockout.Rule(m.Mount)
	most, least := it.want.MaxLoginAttempts, it.want.MinLockoutSeconds
	fix := fmt.Sprintf(`write %s user_lockout_config='{"lockout_disable":false,"lockout_threshold":%d,"lockout_duration":%d}'`,
		advice.Quote("sys/"+m.path+"/tune"), min(most, cmp.Or(failures, most)), max(least, uint64(lasts.Seconds())))
	switch {
	case failures == 0:
		it.violation(m.namespace, m.path, "Its lockout is disabled.", fix)
	case failures > most:
		it.violation(m.namespace, m.path, fmt.Sprintf("It allows %d failed logins, and the limit is %d.", failures, most), fix)
	case lasts < seconds(least):
		it.violation(m.namespace, m.path, fmt.Sprintf("Its lockout lasts %s, and %s is required.", span.String(lasts), duration(least)), fix)
	}
}

// checkMachines finds root tokens, and credentials that never expire or are shared.
func (it *item) checkMachines() int {
	if !it.permitted("", policy.Read|policy.Sudo, "sys/checklist") {
		return 0
	}
	seen, _ := once(it, "networks", func() (*machine.Seen, error) { return it.Machines.Gather(it.ctx), nil })
	for _, reply := range seen.Failed {
		it.unreachable(reply.Node, string(reply.Failure))
	}
	for _, node := range seen.Full {
		it.gap("", "The node %s has reached its limit, and does not track the networks of all credentials.", node)
	}
	report := analyze(it, "machines", "sys/access/what", func(g *effective.Graph) (*machine.Report, error) { return it.Machines.Check(g, seen) })
	if report == nil {
		return 0
	}
	for _, o := range report.Offenders {
		it.violation(o.Namespace, o.Identity, "It "+o.Detail+".", strings.TrimPrefix(o.Fix, "conclave "))
	}
	return report.Total
}

func (it *item) checkSecretIDs() (examined int) {
	for _, m := range it.methods() {
		roles := m.Engine.Auth.Roles
		if roles == nil || roles.Proofs == nil || !it.permitted(m.namespace, policy.Read, "sys/access/what") {
			continue
		}
		it.failed(m.namespace, "the SecretIDs of "+m.path, it.view(m.namespace, func(v *state.View) error {
			tx := v.Begin(false).Below(m.Prefix)
			for role := range tx.Scan(roles.Prefix, "") {
				records, err := roles.Proofs(tx, role)
				if err != nil {
					return err
				}
				examined += len(records)
				it.reportPermanent(m, role, slices.DeleteFunc(records, func(record string) bool { return v.Index(m.Prefix+record).Expires != 0 }))
			}
			return nil
		}))
	}
	return examined
}

func (it *item) reportPermanent(m method, role string, records []string) {
	if object := m.path + "/" + role; len(records) > 0 {
		it.violation(m.namespace, object, "It has "+count(len(records), "SecretID")+" without an expiration. Set secret_id_ttl, issue replacements, and destroy each old one.",
			"write "+advice.Quote(object+"/secret-id-accessor/destroy")+" secret_id_accessor="+path.Base(records[0]))
	}
}
