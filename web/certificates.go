package web

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/pemtext"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

func (r *request) pkiMounts() (all []string, err error) {
	listed, err := r.mounts()
	for _, path := range slices.Sorted(maps.Keys(listed.Secret)) {
		if listed.Secret[path].Type == "pki" {
			all = append(all, path)
		}
	}
	return all, err
}

func certificatesPage(r *request) (*view.Page, error) {
	mounts, err := r.pkiMounts()
	if err != nil {
		return nil, err
	}
	query := r.query.Get("q")
	found, err := r.findPage("kind:certificate,ssh-certificate "+query, "expires")
	t := view.NewTable("Name", "Role", "Owner", "Expires", "Status").
		Or("No certificates", "Issued certificates appear here, unless they are revoked or their role does not store them.", r.command("pki setup example.internal"))
	err = cmp.Or(err, r.markUnknown(found.Credentials))
	checked := r.may("read sys/inventory") // only it tells whether revocations may be lost
	for _, c := range found.Credentials {
		status := statusOf(c.Statuses)
		t.Add(nameOf(c), view.Muted(c.Parent), c.Owner, view.Time(c.Expires), append(status, badge("valid").If(checked && status.IsEmpty())))
	}
	t.Summary = plural(found.Total, "certificate")
	page := &view.Page{Title: "Certificates", Lead: "What expires when.", Actions: view.Cell{view.Button("Issue certificate", "certificates/issue").Primary().If(len(mounts) > 0)}}
	return page.Add(
		view.Columns{
			Main: []view.Block{view.NewCard("Expirations by week", weekly("Expirations by week", found.Time.AsTime(), found.ExpiringByDay))},
			Side: []view.Block{r.card("Issuers", "", r.fillIssuers)},
		},
		view.Search{Action: "certificates", Query: query, Label: "Search by name, serial number or owner"},
		view.Results{view.NewCard("", r.paged(t, found.GetNextAfter()))},
	), err
}

func (r *request) fillIssuers(c *view.Card) error {
	found, err := r.find("kind:issuer", "path", pageSize)
	children, placed := map[string][]*conclavev1.FoundCredential{}, map[string]bool{}
	for _, issuer := range found.Credentials {
		children[issuer.Parent] = append(children[issuer.Parent], issuer)
	}
	err = cmp.Or(err, r.markRevoked(found.Credentials))
	var tree func([]*conclavev1.FoundCredential) view.Items
	tree = func(issuers []*conclavev1.FoundCredential) (items view.Items) {
		for _, issuer := range issuers {
			if placed[issuer.Path] { // issuers can sign each other
				continue
			}
			placed[issuer.Path] = true
			name, mount := nameOf(issuer), path.Dir(path.Dir(issuer.Path))
			item := view.Item{Tone: view.Good, Title: view.Cell{view.Text(name.Dim + name.Text).To(name.Href)}, Detail: mount, Aside: statusOf(issuer.Statuses)}
			if issuer.Expires != nil {
				item.Detail += " · valid until " + issuer.Expires.AsTime().Format(time.DateOnly)
			}
			if item.Children = tree(children[issuer.Path]); !item.Aside.IsEmpty() {
				item.Tone = toneOf(issuer.Statuses[0])
			}
			items = append(items, item)
		}
		return items
	}
	if items := append(tree(children[""]), tree(found.Credentials)...); len(items) > 0 {
		c.Add(items).Actions = view.Cell{view.Button("All", searchFor("kind:issuer")).If(found.Total > pageSize)}
	}
	return err
}

// markRevoked adds a status to the issuers below a revoked CA, which only the inventory has.
func (r *request) markRevoked(issuers []*conclavev1.FoundCredential) error {
	asked, revoked := map[string]bool{}, map[string]bool{}
	for _, issuer := range issuers {
		if directory := path.Dir(issuer.Path); issuer.Parent != "" && !asked[directory] && r.may("read sys/inventory") {
			found, err := read[conclavev1.Inventory](r, "sys/inventory", fields{"path": directory})
			if asked[directory] = true; err != nil {
				return err
			}
			for _, e := range found.Credentials {
				revoked[e.Path] = e.Revoked
			}
		}
		if revoked[issuer.Path] {
			issuer.Statuses = []string{"revoked"}
		}
	}
	return nil
}

// markUnknown adds a status to the certificates of mounts that may have lost revocations.
func (r *request) markUnknown(certificates []*conclavev1.FoundCredential) error {
	held := map[string]bool{}
	for _, c := range certificates {
		directory := path.Dir(c.Path)
		if _, asked := held[directory]; !asked && r.may("read sys/inventory") {
			found, err := read[conclavev1.Inventory](r, "sys/inventory", fields{"path": directory, "limit": 1})
			if err != nil {
				return err
			}
			held[directory] = slices.ContainsFunc(found.Credentials, (*conclavev1.InventoryEntry).GetRevocationUnknown)
		}
		if held[directory] {
			c.Statuses = append(c.Statuses, "unknown")
		}
	}
	return nil
}

// roleField offers the roles that the person can list and use, and otherwise takes a path.
func (r *request) roleField() (view.Field, error) {
	f := view.Field{Name: "role", Label: "Role", Placeholder: "pki/issue/web", Required: true, Mono: true}
	mounts, err := r.pkiMounts()
	for _, mount := range mounts {
		if !r.may("list " + mount + "roles") {
			return f, nil
		}
		roles, err := list[names](r, mount+"roles", nil)
		if err != nil {
			return f, err
		}
		f.Options = append(f.Options, prefixed(mount+"issue/", roles.Keys)...)
	}
	r.prefetch(prefixed("update ", f.Options)...)
	if f.Options = slices.DeleteFunc(f.Options, func(path string) bool { return !r.may("update " + path) }); len(f.Options) > 0 {
		f.Control = view.Select
	}
	return f, err
}

func issuePage(r *request) (*view.Page, error) {
	role, err := r.roleField()
	if err != nil {
		return nil, err
	}
	form := &view.Form{
		Fields: []view.Field{
			role,
			{Name: "name", Label: "Common name", Placeholder: "www.example.internal", Required: true, Mono: true},
			{Control: view.Area, Name: "names", Label: "Other DNS names", Help: "One per line."},
			{Name: "ttl", Label: "TTL", Placeholder: "The role's default", Help: "A duration such as 12h or 30d."},
		},
		Buttons: []view.Submit{{Text: "Issue"}}, Cancel: "certificates", Command: r.command("write {role} common_name={name}"),
	}
	page := &view.Page{Title: "Issue a certificate", Crumbs: crumb("Certificates", "certificates"), Blocks: []view.Block{view.NewCard("", form)}}
	r.submit(form, func() error {
		mount, _, ok := strings.Cut(r.field("role"), "/issue/")
		if !ok {
			return fault.New(fault.Invalid, "the role must be a path such as pki/issue/web")
		}
		in := fields{"common_name": r.field("name")}
		if others := lines(r.text("names")); len(others) > 0 {
			in["alt_names"] = others
		}
		if err := r.addTTL(in); err != nil {
			return err
		}
		out, err := call[conclavev1.PKICertificateBundle](r, "write", r.field("role"), in)
		if err != nil {
			return err
		}
		page.Title, page.Actions = "Issued "+r.field("name"), view.Cell{view.Button("Done", "certificates").Primary()}
		page.Blocks = []view.Block{
			view.Notice{Tone: view.Warn, Text: "Copy the private key now. It is not stored, and cannot be shown again."},
			view.NewCard("", view.Facts{}.With("Serial number", view.Mono(out.SerialNumber)).With("Mount", mount),
				view.Code{Label: "Private key", Text: out.GetPrivateKey(), Secret: true},
				view.Code{Label: "Certificate", Text: out.Certificate}, view.Code{Label: "CA chain", Text: strings.Join(out.CaChain, "\n")}),
		}
		return nil
	})
	return page, nil
}

func certificatePage(r *request) (*view.Page, error) {
	mounts, err := r.pkiMounts()
	if err != nil {
		return nil, err
	}
	directory, serial := path.Split(r.query.Get("path"))
	mount := strings.TrimSuffix(directory, "cert/")
	if !slices.Contains(mounts, mount) {
		return nil, fault.New(fault.NotFound, "the path is not in a PKI mount that you can use")
	}
	stored, err := read[conclavev1.PKICertificate](r, mount+"cert/"+serial, nil)
	if err != nil {
		return nil, err
	}
	c, err := pemtext.FirstCertificate(stored.Certificate)
	if err != nil {
		return nil, fault.New(fault.NotFound, "there is no certificate at this path")
	}
	names := slices.Concat(c.DNSNames, c.EmailAddresses)
	for _, address := range c.IPAddresses {
		names = append(names, address.String())
	}
	for _, uri := range c.URIs {
		names = append(names, uri.String())
	}
	facts := view.Facts{}.With("Names", each(names, view.Tag)).With("Issuer", c.Issuer.CommonName).With("Serial number", view.Mono(serial)).
		With("Key", c.PublicKeyAlgorithm).With("Valid from", span.Date(c.NotBefore)).With("Valid until", span.Date(c.NotAfter))
	if end := stored.ChainExpiration; end != nil {
		facts = facts.With("Chain valid until", span.Date(time.Unix(*end, 0)))
	}
	state, columns := "valid", view.Columns{}
	switch {
	case stored.RevocationTime != 0:
		state, facts = "revoked", facts.With("Revoked", span.Date(time.Unix(stored.RevocationTime, 0)))
	case stored.GetStatus() == "revoked":
		state, facts = "revoked", facts.With("Revoked", "A CA in its chain is revoked.")
	case stored.GetStatus() == "expired":
		state = "expired"
	default:
		if stored.GetStatus() == "unknown" {
			state, facts = "unknown", facts.With("Revoked", "Unknown, because revocations may have been lost.")
		} else if r.isExpiring(directory, serial) {
			state = "expiring"
		}
		columns.Side = []view.Block{r.revocationCard(mount, serial)}
	}
	columns.Main = []view.Block{view.NewCard("Details", facts, view.Code{Label: "PEM", Text: stored.Certificate})}
	page := &view.Page{Title: cmp.Or(c.Subject.CommonName, serial), Path: true, Crumbs: crumb("Certificates", "certificates"), Badges: view.Cell{badge(state)}}
	return page.Add(columns), nil
}

// isExpiring asks the search, so that a certificate has the same status here as in the lists.
func (r *request) isExpiring(directory, serial string) bool {
	if !r.may(maySearch) {
		return false
	}
	found, _ := r.find("kind:certificate is:expiring "+term("in", directory)+" "+serial, "path", 1) // the page shows the dates anyway
	return found.Total > 0
}

func (r *request) revocationCard(mount, serial string) view.Block {
	reasons := []string{"", "superseded", "key_compromise", "cessation_of_operation", "affiliation_changed", "privilege_withdrawn", "unspecified"}
	form := &view.Form{
		Fields:  []view.Field{{Control: view.Select, Name: "reason", Label: "Reason", Options: reasons, Placeholder: "Choose a reason", Required: true}},
		Buttons: []view.Submit{{Text: "Revoke certificate", Danger: true, Denial: r.denial("update " + mount + "revoke")}},
		Command: r.command("write %s serial_number=%s reason={reason}", mount+"revoke", serial),
	}
	r.submit(form, func() error {
		return r.finish(r.write(mount+"revoke", fields{"serial_number": serial, "reason": r.field("reason")}), r.here(), "Revoked the certificate %s.", serial)
	})
	return view.NewCard("Revoke", view.Paragraph{view.Text("Clients that check the CRL or OCSP will reject this certificate for all its names. This cannot be undone.")}, form)
}
