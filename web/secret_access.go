package web

import (
	"cmp"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/accessreport"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

func secretAccessPage(r *request, s *secret) (*view.Page, error) {
	return r.secretFrame(s).Add(r.readersCard("Recent readers", s), r.grantsCard(s)), nil
}

func (r *request) readersCard(title string, s *secret) view.Block {
	return r.card(title, s.check("read", "metadata"), func(c *view.Card) error {
		out, err := read[conclavev1.Readers](r, "sys/readers/"+s.mount+"/data/"+s.name, r.paging())
		if err != nil {
			return err
		}
		c.Actions = view.Cell{view.Button("Audit log", link("audit", "path", s.path())).If(r.may(mayAudit))}
		if out.Forgotten > 0 {
			out.Gaps = append(out.Gaps, "Older readers not shown: "+number(out.Forgotten))
		}
		if services := reference.Services(out.Dependents, int(out.HiddenDependents)); services != "" {
			c.Add(view.Paragraph{view.Text("Variables of " + services + " refer to " + r.term("these variables.", "this secret."))})
		}
		c.Add(r.paged(r.readerTable(out.Readers, out.Stopped, out.CurrentVersion), out.GetNextAfter()), view.Notes(out.Gaps))
		return nil
	})
}

func (r *request) readerTable(readers, stopped []*conclavev1.Readers_Reader, current uint32) *view.Table {
	t := view.NewTable("Reader", "Kind", "Version", "Last read").Or("No recorded readers", "People and programs appear here about 10 seconds after a read.", "")
	add := func(c *conclavev1.Readers_Reader, states ...view.Span) {
		name, place, kind := cmp.Or(c.GetPerson(), c.Name, c.Id), strings.TrimSpace(c.Host+" "+c.Instance), c.Kind
		if r.onlyTeamRoles {
			name, place = cmp.Or(loginName(c.GetPerson()), clientName(c.Name)), c.Host
			if kind != "person" {
				kind = "program"
			}
		}
		t.Add(view.Cell{view.Text(name), view.Detail(place)}, view.Muted(kind), append(view.Cell{view.Text(number(c.Version)).If(c.Version > 0)}, states...), view.Time(c.Last))
	}
	for _, c := range readers {
		add(c, badge("outdated").If(c.Version < current))
	}
	for _, c := range stopped {
		add(c, view.Tag("stopped").If(!c.Untracked), view.Tag("may still run").If(c.Untracked))
	}
	return t
}

func (r *request) grantsCard(s *secret) view.Block {
	path := "sys/access/who/" + s.path()
	return r.card("Who has access", "read "+path, func(c *view.Card) error {
		out, err := read[conclavev1.AccessWho](r, path, fields{"after": r.query.Get("identity"), "limit": pageSize})
		t := view.NewTable("Identity", "Access", "Policy", "Through")
		for _, g := range accessreport.MergeRules(out.Grants) {
			who := view.Cell{view.Path(g.Identity), view.Muted(g.Name).If(!strings.HasSuffix(g.Identity, g.Name))}
			if _, user, ok := strings.Cut(g.Login, "/users/"); ok && strings.HasPrefix(g.Identity, "entity:entity_") {
				who = view.Cell{view.Text(user), view.Detail(g.Login)}
			}
			t.Add(append(who, view.Tag(g.Namespace)),
				accessOf(g), g.Policy, view.Cell{view.Muted(g.Through), view.Detail(g.Condition)})
		}
		if next := out.GetNextAfter(); next != "" {
			t.Next = r.here("identity", next)
		}
		c.Add(t, view.Notes(append(prefixed("Also readable outside Conclave: ", out.Copies), out.NotCovered...)))
		return err
	})
}

func isBlocked(g *conclavev1.AccessGrant) bool { return strings.Contains(g.Condition, order.Blocked) }

func accessOf(g *conclavev1.AccessGrant) view.Cell {
	return append(each(g.Access, view.Tag), badge("indirect").If(g.Indirect), view.Badge(view.Bad, "Blocked").If(isBlocked(g)))
}

const mayCopies = "read sys/copies"

func (r *request) copiesCard(s *secret) view.Block {
	return r.card("Copies in other stores", mayCopies, func(c *view.Card) error {
		out, err := read[conclavev1.SecretCopies](r, "sys/copies", fields{"path": s.path()})
		t := view.NewTable("Name", "Store", "Sync", "Status")
		for _, x := range out.Copies {
			if x.Path == s.path() { // not of a secret below it
				t.Add(view.Mono(x.Name), view.Cell{view.Text(x.Store), view.Detail(x.Location)}, x.Sync, view.Cell{badge(x.State), view.Detail(x.Detail)})
			}
		}
		if len(t.Rows) > 0 {
			c.Add(t).Note = "Conclave does not audit reads of a copy."
		}
		return err
	})
}
