package web

import (
	"cmp"
	"path"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/consolelink"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

func (r *request) targetTable(targets []*conclavev1.OrderTarget) *view.Table {
	t, own := view.NewTable("Target", "Kind", "Status").Or("No targets", "", ""), r.self().GetEntityId()
	for _, x := range targets {
		name, note := describeTarget(x)
		if name.Href != "" && x.Namespace != "" { // orders are in the root namespace
			name.Href = consolelink.Base(x.Namespace) + name.Href
		}
		isOwn := x.Kind == "entity" && x.Id == own
		t.Add(view.Cell{name, view.Badge(view.Warn, "You").If(isOwn), view.Tag(x.Namespace), view.Muted(note), view.Detail(x.Detail)}, view.Muted(x.Kind), badge(x.Status))
	}
	return t
}

// describeTarget returns what people know a target by, with a link if it has a page.
func describeTarget(x *conclavev1.OrderTarget) (name view.Span, note string) {
	if x.App != "" {
		return view.Text(appTitle(x.App)).To(link("services/show", "service", path.Dir(x.App))), ""
	}
	if x.Name != "" {
		note = "owner: " + x.Name
	}
	switch x.Kind {
	case "secret":
		return view.Path(x.Id).To(pageOf("secret", x.Id)), note
	case "static-credential":
		return view.Path(x.Id).To(link("rotation/show", "path", x.Id)), note
	case "entity":
		return view.Text(cmp.Or(x.Name, x.Id)).To(link("access/entity", "id", x.Id)), ""
	case "issued-certificate":
		return view.Path(cmp.Or(x.Name, x.Id)).To(pageOf("certificate", x.Id)), ""
	case "role", "issuer":
		return view.Path(x.Id).To(pageOf(x.Kind, x.Id)), x.Name
	case "token", "certificate", "enrollment-token", "unexpired-credential":
		if x.Name == "" {
			break
		}
		name = view.Text(x.Name)
		if x.Kind == "token" && x.Status == order.Planned { // a revoked one has no page
			name.Href = link("access/token", "accessor", x.Id)
		}
		return name, x.Id
	}
	return view.Mono(x.Id), x.Name
}
