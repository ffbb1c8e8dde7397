package web

import (
	"cmp"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

func secretAccessPage(r *request, s *secret) (*view.Page, error) {
	return r.secretFrame(s).Add(r.readersCard("Recent readers", s)), nil
}

func (r *request) readersCard(title string, s *secret) view.Block {
	return r.card(title, s.check("read", "metadata"), func(c *view.Card) error {
		out, err := read[conclavev1.Readers](r, "sys/readers/"+s.path(), r.paging())
		if err != nil {
			return err
		}
		c.Actions = view.Cell{view.Button("Audit log", link("audit", "path", s.path())).If(r.may(mayAudit))}
		c.Add(r.paged(readerTable(out.Readers, out.CurrentVersion), out.GetNextAfter()), view.Notes(out.Gaps))
		return nil
	})
}

func readerTable(readers []*conclavev1.Readers_Reader, current uint32) *view.Table {
	t := view.NewTable("Reader", "Kind", "Version", "Last read").Or("No recorded readers", "Clients appear here after they read the secret.", "")
	for _, c := range readers {
		version := view.Cell{view.Text(number(c.Version)).If(c.Version > 0), badge("outdated").If(c.Version < current)}
		t.Add(cmp.Or(c.Name, c.Id), view.Muted(c.Kind), version, view.Time(c.Last))
	}
	return t
}
