package web

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// stateOf is empty for a version that can be read.
func stateOf(v *conclavev1.Version) string {
	switch {
	case v.Destroyed:
		return "destroyed"
	case v.Deleted != nil && v.Deleted.AsTime().Before(time.Now().Add(5*time.Second)): // clocks differ
		return "deleted"
	}
	return ""
}

func parseVersion(text string) (uint32, error) {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0, fault.New(fault.Invalid, "the version must be a number; reload the page")
	}
	return uint32(n), nil
}

func versionsPage(r *request, s *secret) (*view.Page, error) {
	page := r.secretFrame(s)
	if r.posted() {
		version, err := parseVersion(r.query.Get("version"))
		if err != nil {
			return nil, err
		}
		if r.action() == "undelete" {
			_, err := r.kv().Undelete(r.ctx, &conclavev1.VersionsRequest{Mount: s.mount, Path: s.name, Versions: []uint32{version}})
			return nil, r.finish(err, s.link("versions"), "Undeleted version %d of %s.", version, s.path())
		}
		changes, err := r.changesSince(s, version)
		if err != nil {
			return nil, err
		}
		page.Add(view.Results{changes})
	}
	t, last, next := view.NewTable("Version", "Written", "By", "Status", ""), "", ""
	after, _ := parseVersion(r.query.Get("after"))
	for _, v := range slices.Backward(s.about.GetVersions()) {
		if len(t.Rows) == pageSize {
			next = last
		} else if after == 0 || v.Version < after {
			last = fmt.Sprint(v.Version)
			current := badge("current").If(v.Version == s.about.CurrentVersion && !s.isGone())
			t.Add("Version "+last, view.Date(v.Created), v.CreatedBy, view.Cell{current, badge(stateOf(v))}, r.versionActions(s, v))
		}
	}
	return page.Add(view.NewCard("", r.paged(t, next).Or("No versions to show", r.denial(s.check("read", "metadata")), ""))), nil
}

func (r *request) versionActions(s *secret, v *conclavev1.Version) view.Cell {
	n, readable := fmt.Sprint(v.Version), s.check("read", "data")
	switch state := stateOf(v); {
	case state == "deleted":
		return view.Cell{view.Post("Undelete", s.link("versions", "version", n), "undelete").Unless(r.denial(s.check("update", "undelete")))}
	case state != "" || v.Version == s.about.CurrentVersion:
		return nil
	}
	return view.Cell{
		view.Post("Compare with current", s.link("versions", "version", n), "compare").Unless(r.denial(readable)).If(!s.isGone()),
		view.Button("Roll back", s.link("rollback", "version", n)).Unless(r.denial(readable, s.check("update", "data"))),
	}
}

// changesSince reads two versions. It shows their values only if the person has asked for them.
func (r *request) changesSince(s *secret, version uint32) (view.Block, error) {
	earlier, err := r.get(s, version)
	if err != nil {
		return nil, err
	}
	latest, err := r.get(s, 0)
	if err != nil {
		return nil, err
	}
	before, after := textsOf(earlier.Value), textsOf(latest.Value)
	typedBefore, typedAfter := fieldsOf(earlier.Value), fieldsOf(latest.Value)
	show := func(string) view.Span { return view.Masked() }
	if r.action() == "reveal" {
		show = view.Revealed
		r.revealing()
	}
	t := view.NewTable("Field", "Status", fmt.Sprint("Version ", version), "Current")
	keys := slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		old, had := before[key]
		current, has := after[key]
		change, retyped := "changed", ""
		wasKind, kind := kindOf(typedBefore[key]), kindOf(typedAfter[key])
		switch {
		case !had:
			change = "added"
		case !has:
			change = "removed"
		case wasKind != kind:
			retyped = "from " + wasKind + " to " + kind
		case old == current:
			change = "unchanged"
		}
		t.Add(view.Mono(key), view.Cell{badge(change), view.Muted(retyped)}, show(old).If(had), show(current).If(has))
	}
	card := view.NewCard(fmt.Sprint("Changes since version ", version), t)
	card.Actions = view.Cell{view.Post("Reveal values", r.here(), "reveal")}
	return card, nil
}

func rollbackPage(r *request, s *secret) (*view.Page, error) {
	version, err := parseVersion(r.query.Get("version"))
	if err != nil {
		return nil, err
	}
	if e, ok := r.environmentOf(s); ok && !r.posted() && !s.isGone() && r.saveDenial(e) == "" {
		r.location = r.frame.Base + e.link("rollback", "to", fmt.Sprint(version))
		return nil, nil
	}
	form := &view.Form{
		Fields: []view.Field{versionField(s.about.GetCurrentVersion()), attemptField()}, Buttons: []view.Submit{{Text: "Roll back"}},
		Cancel: s.link("versions"), Command: r.kvCommand("rollback", s, fmt.Sprint(" --version ", version)),
	}
	r.submit(form, func() error {
		seen, err := parseVersion(r.field("version"))
		if err != nil {
			return err
		}
		old, err := r.get(s, version)
		if err != nil {
			return err
		}
		out, err := r.kv().Put(r.ctx, &conclavev1.PutRequest{Mount: s.mount, Path: s.name, Value: old.Value, CheckAndSet: &seen})
		if current := s.about.GetCurrentVersion(); isStale(err) && current > seen {
			form.Fields[0] = versionField(current)
			return fault.New(fault.Conflict, "nothing was saved, because version %d was written after you opened this page. Roll back again to replace it.", current)
		}
		if err == nil && r.isCompromised(s) {
			r.frame.Warnings = append(r.frame.Warnings, "The restored value is compromised. Replace it, and revoke it at its issuer.")
		}
		return r.saved(s, out, err)
	})
	effect := view.Paragraph{view.Text("This writes the earlier value as a new version. It does not change the credential in the system that accepts it.")}
	return s.actionPage(fmt.Sprint("Roll back to version ", version)).Add(r.readersCard("Affected readers", s), view.NewCard("", effect, form)), nil
}

func (r *request) isCompromised(s *secret) bool {
	route := "sys/rotation/impact/" + s.path()
	if !r.may("read " + route) {
		return false
	}
	impact, _ := read[conclavev1.RotationImpact](r, route, nil) // the page of the secret reports a failure
	return impact.State.GetCompromised() != nil
}

func deletePage(r *request, s *secret) (*view.Page, error) {
	form := &view.Form{Buttons: []view.Submit{{Text: "Delete", Danger: true}}, Cancel: s.link("show"), Command: r.kvCommand("delete", s, "")}
	current := versionField(s.about.GetCurrentVersion())
	form.Fields = []view.Field{current}
	r.submit(form, func() error {
		if r.field(current.Name) != current.Value {
			return fault.New(fault.Conflict, "nothing was deleted, because version %s was written after you opened this page; check it first", current.Value)
		}
		_, err := r.kv().Delete(r.ctx, &conclavev1.VersionsRequest{Mount: s.mount, Path: s.name})
		return r.finish(err, s.link("show"), "Deleted the latest version of %s.", s.path())
	})
	effect := view.Paragraph{view.Text("Reads of this secret will fail until you undelete the version or write a new one.")}
	return s.actionPage("Delete the latest version").Add(r.readersCard("Affected readers", s), view.NewCard("", effect, form)), nil
}

func (s *secret) actionPage(title string) *view.Page {
	return &view.Page{Title: title, Crumbs: append(crumb("Secrets", "secrets"), crumb(s.path(), s.link("show"))...)}
}
