package web

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// secret is a path in a KV mount.
type secret struct {
	mount, name string
	versioned   bool
	// about is nil if the person may not read the metadata.
	about *conclavev1.ReadMetadataResponse
	// edited is set by editedFields.
	edited changes
}

func (s *secret) path() string { return s.mount + "/" + s.name }

func (s *secret) link(page string, query ...string) string {
	return link("secrets/"+page, append(query, "path", s.path())...)
}

// check returns a permission such as "read secret/data/app".
func (s *secret) check(capability, area string) string {
	return strings.TrimSuffix(capability+" "+s.mount+"/"+area+"/"+s.name, "/")
}

// isGone reports whether the latest version is known to have no value.
func (s *secret) isGone() bool {
	all := s.about.GetVersions()
	return s.about != nil && (len(all) == 0 || stateOf(all[len(all)-1]) != "")
}

func (r *request) locate(path string) (*secret, error) {
	listed, err := r.mounts()
	if err != nil {
		return nil, err
	}
	path = strings.Trim(path, "/") + "/"
	for mount, m := range listed.Secret {
		if name, ok := strings.CutPrefix(path, mount); ok && m.Type == "kv" {
			return &secret{mount: strings.TrimSuffix(mount, "/"), name: strings.TrimSuffix(name, "/"), versioned: m.Options["version"] == "2"}, nil
		}
	}
	return nil, fault.New(fault.NotFound, "the path must start with a KV mount that you can use, as in secret/app/db")
}

func (r *request) describe(s *secret) (err error) {
	r.prefetch(s.check("read", "metadata"), s.check("update", "metadata"), s.check("read", "subkeys"), "read sys/rotation/impact/"+s.path(),
		s.check("read", "data"), s.check("update", "data"), s.check("patch", "data"), s.check("delete", "data"), mayCopies)
	if r.may(s.check("read", "metadata")) {
		s.about, err = r.kv().ReadMetadata(r.ctx, &conclavev1.ReadMetadataRequest{Mount: s.mount, Path: s.name})
	}
	return err
}

// withSecret loads the secret that the URL names. Unversioned secrets get the generated pages.
func withSecret(handle func(*request, *secret) (*view.Page, error)) handler {
	return func(r *request) (*view.Page, error) {
		s, err := r.locate(r.query.Get("path"))
		if err != nil {
			return nil, err
		}
		if !s.versioned {
			r.location = r.frame.Base + link("mounts/object", "path", s.path())
			return nil, nil
		}
		if err := r.describe(s); err != nil {
			return nil, err
		}
		if denial := r.denial(s.check("read", "data")); s.about == nil && denial != "" {
			return nil, fault.New(fault.Denied, "%s", denial)
		}
		return handle(r, s)
	}
}

func (r *request) get(s *secret, version uint32) (*conclavev1.GetResponse, error) {
	return r.kv().Get(r.ctx, &conclavev1.GetRequest{Mount: s.mount, Path: s.name, Version: version})
}

// rawField stands for a value that has no fields.
const rawField = "(raw value)"

// values is one audited read. Version 0 is the latest.
func (r *request) values(s *secret, version uint32) (map[string]string, error) {
	out, err := r.get(s, version)
	if err != nil {
		return nil, err
	}
	return textsOf(out.Value), nil
}

func textsOf(value *conclavev1.Value) map[string]string {
	switch raw := value.GetBinary(); {
	case value.GetObject() != nil:
		return dotenv.Fields(value.GetObject())
	case utf8.Valid(raw) && !bytes.ContainsRune(raw, 0):
		return map[string]string{rawField: string(raw)}
	default:
		return map[string]string{rawField: "base64:" + base64.StdEncoding.EncodeToString(raw)}
	}
}

// fieldsOf returns nil for a raw value.
func fieldsOf(value *conclavev1.Value) (all changes) {
	_ = json.Unmarshal(value.GetObject(), &all)
	return all
}

// kindOf names the type of a JSON value. It is empty for no value.
func kindOf(value json.RawMessage) string {
	if len(value) == 0 {
		return ""
	}
	return cmp.Or(kindsByFirstByte[value[0]], "number")
}

var kindsByFirstByte = map[byte]string{'"': "string", 't': "boolean", 'f': "boolean", 'n': "null", '[': "array", '{': "object"}

// keys returns the names of the fields without reading the values. It returns nil if the person may
// not do that.
func (r *request) keys(s *secret) ([]string, error) {
	if !r.may(s.check("read", "subkeys")) || s.isGone() {
		return nil, nil
	}
	out, err := read[struct{ Subkeys fields }](r, s.mount+"/subkeys/"+s.name, fields{"depth": 1})
	if fault.Is(err, fault.Precondition) {
		return []string{rawField}, nil
	}
	return slices.Sorted(maps.Keys(out.Subkeys)), err
}

func (r *request) editDenial(s *secret) string {
	if r.denial(s.check("patch", "data")) == "" {
		return ""
	}
	return r.denial(s.check("update", "data"), s.check("read", "data"))
}

func (r *request) secretFrame(s *secret) *view.Page {
	page := &view.Page{Title: path.Base(s.name), Path: true, Crumbs: crumb("Secrets", "secrets"), Lead: s.about.GetMetadata().GetDescription()}
	for i, c := range s.path() {
		if directory := s.path()[:i]; c == '/' {
			page.Crumbs = append(page.Crumbs, view.Link{Text: path.Base(directory), Href: searchFor(term("in", directory))})
		}
	}
	described := s.check("read", "metadata")
	page.Tabs = r.tabs([]destination{{"Fields", "secrets/show", ""}, {"Versions", "secrets/versions", described}, {"Access", "secrets/access", described}}, "path", s.path())
	environment := s.about.GetMetadata().GetEnvironment()
	application, _, comparable := splitAtEnvironment(s.path(), environment)
	page.Badges = view.Cell{environmentTag(environment), badge("deleted").If(s.isGone())}
	page.Actions = view.Cell{
		view.Button("Compare environments", link("secrets/compare", "path", application)).If(comparable && application != ""),
		view.Button("Delete", s.link("delete")).Danger().Unless(r.denial(s.check("delete", "data"))).If(!s.isGone()),
		view.Button("Edit", s.link("edit")).Primary().Unless(r.editDenial(s)),
	}
	return page
}

func secretPage(r *request, s *secret) (*view.Page, error) {
	var values map[string]string
	if r.posted() {
		var err error
		if values, err = r.values(s, 0); err != nil {
			return nil, err
		}
		value, exists := values[r.query.Get("key")]
		if !exists && r.query.Has("key") {
			return nil, fault.New(fault.NotFound, "the secret no longer has this field; reload the page")
		}
		if r.action() == "copy" {
			r.w.Header().Set("Content-Type", "application/json")
			return nil, json.NewEncoder(r.w).Encode(value)
		}
		r.revealing()
	}
	columns := view.Columns{Main: []view.Block{r.card("Fields", "", func(c *view.Card) error { return r.fillFields(c, s, values) })}}
	if s.about != nil {
		columns.Main = append(columns.Main, r.card("Rotation", "read sys/rotation/impact/"+s.path(), func(c *view.Card) error {
			impact, err := read[conclavev1.RotationImpact](r, "sys/rotation/impact/"+s.path(), nil)
			if err == nil {
				c.Add(r.rotationFacts(impact.State), r.overdueFields(impact.State)).Actions = view.Cell{view.Button("Manage", link("rotation/show", "path", s.path()))}
			}
			return unlessMissing(err)
		}))
		columns.Main, columns.Side = append(columns.Main, r.copiesCard(s)), append(columns.Side, r.detailsCard(s))
	}
	columns.Side = append(columns.Side, view.NewCard("", view.Code{Label: "Read it with the CLI", Text: r.kvCommand("get", s, "")}))
	page := r.secretFrame(s)
	if e, ok := r.environmentOf(s); ok {
		open := view.Cell{view.Button("Open the variables", e.link("variable"))}
		page.Add(view.Notice{Tone: view.Neutral, Text: "This secret stores the variables of " + e.title() + ". Their editor, references and history are under Services.", Actions: open})
	}
	return page.Add(columns), nil
}

func (r *request) kvCommand(verb string, s *secret, rest string) string {
	if strings.Contains(s.mount, "/") {
		return r.command("kv "+verb+" --mount %s %s"+rest, s.mount, s.name)
	}
	return r.command("kv "+verb+" %s"+rest, s.path())
}

// fillFields shows only the values that the person has asked for.
func (r *request) fillFields(c *view.Card, s *secret, values map[string]string) (err error) {
	if s.isGone() {
		c.Add(view.Empty{Title: "The latest version has no value", Text: "Restore an earlier one under Versions, or write a new one with Edit."})
		return nil
	}
	keys, denial := slices.Sorted(maps.Keys(values)), r.denial(s.check("read", "data"))
	if values == nil {
		keys, err = r.keys(s)
	}
	t := view.NewTable("Field", "Value", "").Or("The fields are hidden", cmp.Or(denial, "Showing their names counts as a read of the secret."), "")
	for _, key := range keys {
		target := s.link("show", "key", key)
		value, toggle := view.Masked(), view.Post("Reveal", target, "reveal")
		if r.action() == "reveal-all" || r.action() == "reveal" && key == r.query.Get("key") {
			value = view.Revealed(values[key])
		}
		t.Add(view.Mono(key), value, view.Cell{toggle.If(denial == ""), view.Post("Copy", target, "copy").Copying().If(denial == "")})
	}
	c.Note = "Each reveal or copy is an audited read. Values hide after 30 seconds."
	c.Add(t).Actions = view.Cell{
		view.Post("Show names", s.link("show"), "names").If(keys == nil && denial == ""),
		view.Button("Hide", s.link("show")).If(strings.HasPrefix(r.action(), "reveal")),
		view.Post("Reveal all", s.link("show"), "reveal-all").Unless(denial),
	}
	return err
}

func (r *request) detailsCard(s *secret) *view.Card {
	m := s.about.Metadata
	facts := view.Facts{}.With("Owner", view.Text(m.GetOwner()).To(searchFor(term("owner", m.GetOwner())))).
		With("Environment", m.GetEnvironment()).With("Class", className(m.GetClass())).With("Sensitivity", m.GetSensitivity()).
		With("Version", s.about.CurrentVersion).With("Updated", view.Date(s.about.Updated)).With("Expires", view.Date(m.GetExpires()))
	custom := m.GetCustomMetadata().GetFields()
	for _, name := range slices.Sorted(maps.Keys(custom)) {
		facts = facts.With(name, custom[name])
	}
	card := view.NewCard("Details", facts)
	card.Actions = view.Cell{view.Button("Edit labels", s.link("labels")).Unless(r.denial(s.check("update", "metadata")))}
	return card
}
