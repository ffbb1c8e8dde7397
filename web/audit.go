package web

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// menuRequests is the prefix of the requests with which each page builds its menus.
const menuRequests = "sys/internal/ui/"

const auditPageSize = 2 * pageSize

func (r *request) auditFrame() *view.Page {
	return &view.Page{Title: "Audit", Tabs: r.tabs([]destination{
		{"Search", "audit", mayAudit}, {"Live", "audit/live", mayAudit}, {"Checkpoints and sinks", "audit/delivery", mayCheckpoints},
	})}
}

func (r *request) auditFilter(more ...view.Field) *view.Form {
	form := &view.Form{Filter: true, Buttons: []view.Submit{{Text: "Apply", Secondary: true}}, Fields: append([]view.Field{
		{Name: "path", Label: "Path", Placeholder: "secret/app", Mono: true},
		{Name: "by", Label: "Caller"},
		{Control: view.Select, Name: "result", Label: "Result", Placeholder: "Any", Options: []string{"", "ok", "failed", "denied", "unauthenticated"}},
	}, more...)}
	for _, name := range []string{"kind", "incident"} { // a link can set them
		if r.query.Get(name) != "" && !slices.ContainsFunc(more, func(f view.Field) bool { return f.Name == name }) {
			form.Fields = append(form.Fields, view.Field{Name: name, Label: capitalize(name)})
		}
	}
	form.Refill(r.query)
	return form
}

func (r *request) auditPath() string { return strings.Trim(r.query.Get("path"), "/ ") }

// wildcardHint is nil unless the path has a wildcard, which the search takes literally.
func (r *request) wildcardHint() view.Block {
	at := r.auditPath() + "/"
	end := strings.IndexByte(strings.ReplaceAll(at, "/+/", "/*/"), '*')
	if end < 0 {
		return nil
	}
	directory := at[:max(strings.LastIndexByte(at[:end], '/'), 0)]
	search := view.Button("Search "+cmp.Or(directory, "all paths"), r.here("path", directory, "after", ""))
	return view.Notice{Tone: view.Neutral, Text: "The path takes no wildcards. It also matches everything below it.", Actions: view.Cell{search}}
}

// searchAudit returns the records that match the URL's filter, the newest first.
func (r *request) searchAudit(in fields) (*conclavev1.AuditSearchResponse, error) {
	for _, name := range []string{"by", "result", "kind", "incident"} {
		in[name] = r.query.Get(name)
	}
	out, err := read[conclavev1.AuditSearchResponse](r, strings.TrimSuffix("sys/audit-search/"+r.auditPath(), "/"), in)
	slices.Reverse(out.Entries)
	return out, err
}

// routineReads are the lists and reports that pages load without being asked. None returns a value.
var routineReads = lazyregexp.New(`^sys/(search|alarms|members|findings|copies|teams|variables(/[^/]+/[^/]+)?|breakglass/orders|` +
	`upgrade-check|snapshots/schedule|evidence/packs|access/crossings|(audit-search|rotation/impact|readers)(/.*)?)$`)

// isRoutine reports whether the Audit page hides a record. A search for a path hides none.
func (r *request) isRoutine(e *conclavev1.AuditEntry) bool {
	if r.auditPath() != "" || e.Result != "ok" {
		return false
	}
	listing := routineReads.MatchString(e.Path) || slices.Contains([]string{mayChecklist, "read " + reviewsPath, "read " + approvalsPath}, "read "+e.Path)
	return strings.HasPrefix(e.Path, menuRequests) || listing && e.Verb == "read" && r.query.Get("by") == ""
}

// searchPastRoutine returns a page of records, on which hidden ones take no room.
func (r *request) searchPastRoutine(in fields, until time.Time, skip int) (out *conclavev1.AuditSearchResponse, next string, err error) {
	if r.auditPath() == "" {
		in["limit"] = 10 * auditPageSize
	}
	out, err = r.searchAudit(in)
	out.Entries = slices.DeleteFunc(out.Entries, r.isRoutine)
	return out, cutToPage(out, until, skip), err
}

func (r *request) addAuditTable(page *view.Page, out *conclavev1.AuditSearchResponse) *view.Table {
	t := view.NewTable("Time", "Caller", "Request", "Address", "Status")
	for _, e := range out.Entries {
		if r.isRoutine(e) {
			continue
		}
		what := view.Cell{view.Muted(e.Verb), view.Mono(e.Path), view.Detail("Shared by " + e.SharedBy).If(e.SharedBy != "")}
		for _, name := range slices.Sorted(maps.Keys(e.Details)) {
			what = append(what, view.Detail(name+": "+e.Details[name]))
		}
		at, caller := view.Date(e.Time), cmp.Or(e.IdentityName, e.IdentityId)
		at.Title = at.Text + ", request " + e.RequestId + " on " + e.Node
		t.Add(at, view.Text(caller).To(link("audit", "by", caller)), what, view.Muted(e.Remote), view.Badge(toneOf(e.Result), e.Result))
	}
	for _, gap := range out.Gaps {
		page.Add(view.Notice{Tone: view.Warn, Text: "The records of node " + gap.Node + " are incomplete: " + gap.Reason})
	}
	notes := view.Notes{"Successful reads of the console's menus, lists and status reports are hidden. Search for the path sys to see them."}
	if n := out.NamespacesLeftOut; n > 0 {
		notes = append(notes, "Not searched: "+plural(n, "child namespace")+".")
	}
	page.Add(view.NewCard("", t), notes)
	return t
}

// cutToPage keeps one page of entries after those skipped, and returns the position of the next
// page as "UNTIL_SKIP". A response can exceed its limit, because it never divides the
// records of one instant, such as those of a batch.
func cutToPage(out *conclavev1.AuditSearchResponse, until time.Time, skip int) (next string) {
	position := func(until time.Time, skip int) string { return fmt.Sprint(until.Format(time.RFC3339Nano), "_", skip) }
	all, start := out.Entries, 0
	for start < min(skip, len(all)) && until.Sub(all[start].Time.AsTime()) == time.Nanosecond { // their node can be down by now
		start++
	}
	end := min(start+auditPageSize, len(all))
	out.Entries = all[start:end]
	switch {
	case end < len(all):
		at := all[end].Time.AsTime()
		first := slices.IndexFunc(all, func(e *conclavev1.AuditEntry) bool { return e.Time.AsTime().Equal(at) })
		return position(at.Add(time.Nanosecond), end-first)
	case out.NextUntil == nil:
		return ""
	case skip > 0 && !out.NextUntil.AsTime().Before(until): // the search ran out of time
		return position(until, skip)
	}
	return position(out.NextUntil.AsTime(), 0)
}

func auditPage(r *request) (*view.Page, error) {
	page := r.auditFrame().Add(r.auditFilter(
		view.Field{Control: view.Select, Name: "kind", Label: "Kind", Placeholder: "request", Options: []string{"", "event"}},
		view.Field{Control: view.Select, Name: "since", Label: "Period", Value: "1d", Options: []string{"1h", "1d", "7d", "30d", "365d"}},
	), r.wildcardHint())
	period, ok := span.Parse(cmp.Or(r.query.Get("since"), "1d"))
	if !ok {
		return nil, fault.New(fault.Invalid, "the period must be a duration such as 7d")
	}
	in := fields{"since": time.Now().Add(-period), "limit": auditPageSize}
	at, shown, _ := strings.Cut(r.query.Get("after"), "_")
	until, badTime := time.Parse(time.RFC3339Nano, at)
	skip, badSkip := strconv.Atoi(shown)
	if at != "" {
		if badTime != nil || badSkip != nil {
			return nil, fault.New(fault.Invalid, "the address has no valid position; start at the first page")
		}
		in["until"] = until
	}
	out, next, err := r.searchPastRoutine(in, until, skip)
	r.paged(r.addAuditTable(page, out), next).Or("No records on this page", "Choose a longer period, or remove a filter.", "")
	return page, err
}

func liveAuditPage(r *request) (*view.Page, error) {
	page := r.auditFrame().Add(r.auditFilter(), r.wildcardHint())
	out, err := r.searchAudit(fields{"follow": cmp.Or(r.query.Get("follow"), "now")})
	r.addAuditTable(page, out).Or("Waiting for requests", "New records from all nodes appear here.", r.command("audit tail"))
	page.Poll, page.Follow, page.Badges = r.here("follow", out.NextFollow), true, view.Cell{view.Badge(view.Good, "Live")}
	return page, err
}

func deliveryPage(r *request) (*view.Page, error) {
	return r.auditFrame().Add(r.card("Latest checkpoint", mayCheckpoints, r.fillCheckpoint), r.card("Sinks", maySinks, r.fillSinks)), nil
}

func (r *request) fillCheckpoint(c *view.Card) error {
	out, err := read[conclavev1.AuditCheckpoint](r, "sys/audit-checkpoint", nil)
	if unlessMissing(err) != nil {
		return err
	}
	t := view.NewTable("Node", "Records covered", "Status").Or("No checkpoint yet", "A checkpoint signs the end of each node's log.", r.command("audit checkpoint"))
	for _, log := range out.Logs {
		t.Add(view.Mono(log.Node), number(log.Records), view.Cell{badge("current").If(log.Current), badge("unreachable").If(!log.Current)})
	}
	if c.Add(t); out.Time != nil {
		c.Note = fmt.Sprintf("Number %d, signed at %s. Check the logs against it with conclave audit verify.", out.Sequence, span.Date(out.Time.AsTime()))
	}
	return nil
}

func (r *request) fillSinks(c *view.Card) error {
	out, err := read[conclavev1.AuditSinkList](r, "sys/audit-sinks", nil)
	if err != nil {
		return err
	}
	t := view.NewTable("Sink", "Node", "Delivered", "Behind", "Rejected", "Missing", "Status").
		Or("No sinks", "A sink delivers the audit log to a SIEM or a file.", r.command("audit sink create NAME TYPE ADDRESS"))
	for _, sink := range out.Sinks {
		name := view.Cell{view.Text(sink.Name), view.Tag(sink.Settings.GetType())}
		for _, p := range sink.Nodes {
			state := view.Cell{view.Badge(view.Good, "Delivering")}
			if p.Failure != "" {
				state = view.Cell{badge("failed"), view.Detail(p.Failure)}
			}
			t.Add(name, view.Mono(p.Node), number(p.Delivered), number(p.LagRecords), number(p.Rejected), number(p.Missing), state)
		}
		for _, node := range out.UnreachableNodes {
			t.Add(name, view.Mono(node), "", "", "", "", badge("unreachable"))
		}
	}
	c.Add(t)
	return nil
}
