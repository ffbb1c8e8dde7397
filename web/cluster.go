package web

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"

	"github.com/dustin/go-humanize"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

func clusterPage(r *request) (*view.Page, error) {
	members, err := r.sys().ListMembers(r.ctx, new(conclavev1.ListMembersRequest))
	if err != nil {
		return nil, err
	}
	status, err := r.sys().Status(r.ctx, new(conclavev1.StatusRequest))
	if err != nil {
		return nil, err
	}
	r.prefetch(mayAlarms, "read sys/upgrade-check", "read sys/snapshots/schedule")
	facts := view.Facts{}.With("Cluster ID", view.Mono(status.ClusterId)).With("Version", status.Version).With("Storage format", status.Format).
		With("Key shares", fmt.Sprintf("%d of %d unseal it", status.Threshold, status.Shares))
	var main []view.Block
	if len(status.Advice) > 0 {
		var items view.Items
		for _, text := range status.Advice {
			items = append(items, view.Item{Tone: view.Warn, Title: view.CellOf(capitalize(text))})
		}
		main = append(main, view.NewCard("Production readiness", items))
	}
	if r.may("read sys/snapshots/schedule") {
		main = append(main, r.card("Backups", "", r.fillBackups))
	}
	nodes := r.card("Nodes", "", func(c *view.Card) error { return r.fillNodes(c, members) })
	page := &view.Page{Title: "Cluster", Lead: "Nodes, datacenters and backups.", Poll: r.here()}
	return page.Add(r.alarmsCard(), nodes, view.Columns{
		Main: main, Side: []view.Block{view.NewCard("Details", facts)},
	}), nil
}

func describeMember(m *conclavev1.Member) (role, state string) {
	switch role = "standby"; {
	case m.Leader:
		role = "leader"
	case m.Voter:
		role = "voter"
	case m.Replica:
		role = "replica"
	}
	switch {
	case !m.Reachable:
		return role, "unreachable"
	case m.Sealed:
		return role, "sealed"
	}
	return role, "serving"
}

func (r *request) fillNodes(c *view.Card, members *conclavev1.ListMembersResponse) (err error) {
	check := new(conclavev1.UpgradeCheck)
	if r.may("read sys/upgrade-check") {
		check, err = read[conclavev1.UpgradeCheck](r, "sys/upgrade-check", nil)
	}
	statuses, newest := map[string]*conclavev1.NodeStatus{}, uint64(0)
	for _, n := range check.Nodes {
		statuses[n.Id], newest = n, max(newest, n.Revision)
	}
	t := view.NewTable("Node", "Role", "Address", "Version", "Entries behind", "Round trip", "Status")
	for _, m := range members.Members {
		role, state := describeMember(m)
		revision := statuses[m.Id].GetRevision()
		t.Add(view.Path(m.Id), capitalize(role), view.Mono(m.ApiAddress), statuses[m.Id].GetVersion(), view.Text(number(newest-revision)).If(revision > 0),
			view.Text(fmt.Sprintf("%.1f ms", m.RoundTripMs)).If(m.RoundTripMs > 0), badge(state))
	}
	c.Add(mapOf(members), t)
	return err
}

func mapOf(members *conclavev1.ListMembersResponse) (sites view.Map) {
	locations := members.Sites
	if len(locations) == 0 {
		locations = []*conclavev1.Site{{}}
	}
	for _, l := range locations {
		site := view.Site{Name: cmp.Or(strings.TrimSpace(l.Datacenter+" "+l.Zone), "All nodes"), Outcome: view.Badge(view.Warn, "Losing this location stops the cluster")}
		if l.MayBeLost {
			site.Outcome = view.Badge(view.Good, "Quorum survives its loss")
		}
		for _, m := range members.Members {
			if role, state := describeMember(m); len(locations) == 1 || m.Datacenter == l.Datacenter && cmp.Or(l.Zone, m.Zone) == m.Zone {
				site.Nodes = append(site.Nodes, view.Node{Name: m.Id, State: role + ", " + state, Tone: toneOf(state), Leader: m.Leader})
			}
		}
		sites = append(sites, site)
	}
	return sites
}

func (r *request) fillBackups(c *view.Card) error {
	b, err := read[conclavev1.BackupStatus](r, "sys/snapshots/schedule", nil)
	if unlessMissing(err) != nil {
		return err
	}
	if b.Schedule.GetIntervalSeconds() == 0 {
		c.Add(view.Empty{Title: "No snapshot schedule", Text: "Replication does not replace backups.", Command: r.command("operator snapshot schedule set --every 6h --keep 28")})
		return nil
	}
	c.Add(warnings(append(lines(b.Failure), b.Advice...))...).Add(view.Facts{}.
		With("Schedule", view.Cell{view.Text("Every " + duration(b.Schedule.IntervalSeconds)), badge("paused").If(b.Paused)}).
		With("Latest snapshot", view.Cell{view.Time(b.Newest.GetCreated()), view.Muted(humanize.IBytes(b.Newest.GetSize())).If(b.Newest != nil)}).
		With("Location", view.Mono(b.Newest.GetLocation())).With("Next snapshot", view.Time(b.Next)).With("Retained", b.Retained))
	return nil
}

// sealedPage replaces every page while the cluster is sealed. It takes no key shares.
func sealedPage(r *request, cause error) (*view.Page, error) {
	status, err := r.sys().Status(r.ctx, new(conclavev1.StatusRequest))
	if err != nil || !status.Sealed { // only a namespace is
		return nil, cause
	}
	r.status, r.frame.Sections = http.StatusServiceUnavailable, nil
	progress := view.Progress{Label: fmt.Sprintf("%d of %d key shares entered", status.Progress, status.Threshold), Done: int(status.Progress), All: int(status.Threshold)}
	page := &view.Page{Title: "Conclave is sealed", Lead: "This page continues when the node is unsealed.", Poll: r.frame.Self}
	if r.posted() { // a script shows only this, and keeps the form
		page.Add(view.Notice{Tone: view.Bad, Text: "Nothing was saved, because Conclave is sealed. Try again when an operator has unsealed it."})
	}
	return page.Add(
		view.NewCard("", progress, view.Code{Label: "Each key holder runs", Text: advice.Command("operator unseal")}),
		view.Notes{"Never type a key share into a web page."},
	), nil
}
