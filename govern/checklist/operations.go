package checklist

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/govern/breakglass"
	"github.com/conclave-secrets/conclave/govern/evidence/packs"
	"github.com/conclave-secrets/conclave/internal/span"
)

const (
	// maxLag is how far behind a sink may be.
	maxLag = time.Minute
	// A drill interval that is not set is usualDrillInterval, and a longer one maxDrillInterval.
	usualDrillInterval, maxDrillInterval = 90 * day, 366 * day
	// maxPackAge is how long an evidence pack is current.
	maxPackAge = 366 * day

	nodeStatus = "conclave operator status"
)

func (c *check) machines(s step) error {
	r, err := c.Machines.Check(c.Graph, c.networks)
	if err != nil {
		return err
	}
	s.pass(r.Total - len(r.Offenders))
	for _, o := range r.Offenders {
		s.in(o.Namespace).fail(o.Fix, "%s %s", o.Identity, o.Detail)
	}
	for _, reply := range c.networks.Failed {
		s.lack(nodeStatus, "the node %s was not checked: %s", reply.Node, reply.Failure)
	}
	for _, node := range c.networks.Full {
		s.note("The node %s has reached its limit, and does not track the networks of further credentials.", node)
	}
	if len(r.ServiceTokens) > 0 {
		s.note("Service tokens are stored secrets. Replace each with an OIDC identity if its platform has one: %.1000s.", strings.Join(r.ServiceTokens, ", "))
	}
	s.note("Nodes track networks since they were unsealed, and not for batch tokens.")
	return nil
}

func (c *check) siem(s step) error {
	s.note("A sink has caught up if it is at most %s behind.", span.String(maxLag))
	caughtUp := map[string]bool{} // of the nodes that have a suitable sink
	for _, status := range c.sinks.Sinks {
		if why := unsuitable(status.Settings); why != "" {
			s.note("The sink %s %s.", status.Name, why)
			continue
		}
		for _, p := range status.Nodes {
			delivers := p.Failure == "" && p.Delivered > 0 && p.LagSeconds <= uint64(maxLag/time.Second)
			caughtUp[p.Node] = caughtUp[p.Node] || delivers
		}
	}
	for _, server := range slices.Sorted(maps.Keys(member.All(c.Host.State()))) {
		node := member.NodeID(server)
		switch ok, configured := caughtUp[node]; {
		case slices.Contains(c.sinks.UnreachableNodes, node):
			s.fail(nodeStatus, "the node %s did not respond", node)
		case !configured:
			s.fail("conclave audit sink create --help", "the node %s has no unfiltered network sink", node)
		case !ok:
			s.fail("conclave audit sink list", "the sink of the node %s fails, lags or lacks records", node)
		default:
			s.pass(1)
		}
	}
	return nil
}

func unsuitable(settings *conclavev1.AuditSink) string {
	switch scheme, _, _ := strings.Cut(settings.Address, "://"); {
	case settings.Type == "file" || !slices.Contains([]string{"tcp", "tls", "http", "https"}, strings.ToLower(scheme)):
		return "does not send over the network"
	case len(settings.Include)+len(settings.Exclude) > 0:
		return "has a filter"
	}
	return ""
}

func (c *check) drill(s step) error {
	table, err := cutoff.Load(c.root.Begin(false))
	if err != nil {
		return err
	}
	approvers, err := table.Approvers(c.Effective.Tokens, c.root, c.Now)
	if err != nil {
		return err
	}
	last, err := breakglass.LastPassedDrill(c.root)
	every := min(cmp.Or(time.Duration(table.Settings.GetDrillIntervalSeconds())*time.Second, usualDrillInterval), maxDrillInterval)
	s.note("The drill interval is %s.", span.String(every))
	switch {
	case table.Settings == nil:
		s.fail("conclave breakglass setup --approvers NAMES --threshold 2", "break-glass orders have too few approvers")
	case approvers.Stranded():
		s.fail("conclave breakglass setup --approvers NAMES --threshold 2", "break-glass orders have too few approvers (%s)", approvers.Missing())
	case c.Now.Sub(last) > every:
		s.fail("conclave breakglass drill", "no drill has passed in the last %s", span.String(every))
	default:
		s.pass(1)
	}
	return err
}

func (c *check) signOff(s step) error {
	const create = "conclave evidence create --framework soc2 --since 90d --out pack.zip"
	pack, err := packs.Newest(c.root)
	unmet := 0
	for _, item := range pack.GetItems() {
		if item.Result == evidencepack.NotMet || item.Result == evidencepack.NoEvidence {
			unmet++
		}
	}
	if unmet > 0 {
		s.note("In the newest pack, %d of %d items are not met or have no evidence.", unmet, len(pack.Items))
	}
	switch {
	case pack == nil:
		s.fail(create, "no evidence pack exists")
	case c.Now.Sub(pack.Created.AsTime()) > maxPackAge:
		s.fail(create, "the newest evidence pack, %s, is older than %s", pack.Id, span.String(maxPackAge))
	case pack.SignOff == nil:
		s.fail("conclave evidence sign-off FILE", "the newest evidence pack, %s, is not signed off", pack.Id)
	default:
		s.pass(1)
	}
	return err
}
