package govern_test

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestOverviewsEqualAFullScan(t *testing.T) {
	t.Parallel()
	e := newEstate(t, testsize.Seed(t))
	var file []byte
	for round := range testsize.Rounds(60, 12) {
		for range 60 {
			e.change()
			e.Must(engine.Read, "sys/inventory", &conclavev1.InventoryRequest{Owner: "nobody", Recursive: true}) // updates the index
		}
		switch round % 6 {
		case 0:
			e.holdRevocations()
		case 1:
			e.Write("sys/revocations/accept/pki", `{"reason": "a test"}`)
		case 2, 5:
			e.toggleSeal()
		case 3:
			file = e.Snapshot()
		case 4:
			e.restore(file)
		}
		indexEqualsRecords(e.Stage)
		all := e.scan()
		e.checkChecklist(all)
		e.checkAs(e.Stage, all)
		for range 3 {
			e.checkAs(e.caller(), all)
		}
		if t.Failed() {
			t.Fatalf("in round %d, with the last policy:\n%s", round, e.Op(engine.Read, "sys/policies/acl/caller", "")["policy"])
		}
	}
	for _, a := range e.possibleChanges() {
		if e.applied[a.kind] == 0 {
			t.Errorf("the change %q never succeeded", a.kind)
		}
	}
}

func spacesOf(s *scenario.Stage) []inventory.Space {
	scope, err := s.Services.Inventory.ScopeOf(viewOf(s), nil, true)
	if err != nil {
		s.Fatal(err)
	}
	return scope.Spaces
}

// indexEqualsRecords compares all fields of the entries, so it notices one that rows do not keep.
func indexEqualsRecords(s *scenario.Stage) {
	s.Helper()
	text := func(item *inventory.Item, err error) string {
		e := item.Entry
		for _, at := range []*time.Time{&e.Made, &e.Oldest, &e.Expires} {
			*at = at.UTC()
		}
		e.Identity = nil
		return fmt.Sprintf("%s %s %+v %v %v %v %v", item.Path, item.Key, e, item.Own, item.Exact, item.Compromised, err)
	}
	for _, in := range spacesOf(s) {
		var got, want []string
		for l, err := range s.Services.Inventory.Overview([]inventory.Space{in}, s.Node.Now(), inventory.Query{}) {
			got = append(got, text(l.Item, err))
		}
		for item, err := range s.Services.Inventory.List(in.View, s.Node.Now(), inventory.Query{}) {
			want = append(want, text(item, err))
		}
		sameLines(s, "the index", got, want)
	}
}

func sameLines(t testing.TB, what string, got, want []string) {
	t.Helper()
	for i := range max(len(got), len(want)) {
		if i >= min(len(got), len(want)) || got[i] != want[i] {
			t.Errorf("%s has %d lines, and a scan %d; line %d:\n got %q\nwant %q", what, len(got), len(want), i, got[i:min(i+1, len(got))], want[i:min(i+1, len(want))])
			return
		}
	}
}

// scanned is a credential as its records describe it.
type scanned struct {
	inventory.Listed
	state *conclavev1.RotationState
}

func (x scanned) namespace() string { return strings.TrimSuffix(x.In.Prefix, "/") }
func (x scanned) reported() bool    { return !x.FullyDeleted() || x.Compromised != nil }

func (e *estate) scan() (all []scanned) {
	reported := map[string]*conclavev1.RotationState{}
	for _, s := range e.Must(engine.Read, "sys/rotation/report", &conclavev1.RotationReportRequest{Recursive: true}).(*conclavev1.RotationReport).Secrets {
		reported[s.Path] = s
	}
	for _, in := range spacesOf(e.Stage) {
		for item, err := range e.Services.Inventory.List(in.View, e.Node.Now(), inventory.Query{NoDomains: true}) {
			if err != nil {
				e.Fatal(err)
			}
			x := scanned{Listed: inventory.Listed{Item: item, In: in}}
			if item.Deleted { // only the report describes it
				x.state = cmp.Or(reported[x.FullPath()], &conclavev1.RotationState{Expires: inventory.Stamp(x.Expires)})
			} else {
				x.state = e.In(x.namespace()).Must(engine.Read, "sys/rotation/why/"+item.Path, new(conclavev1.CallRequest)).(*conclavev1.RotationWhy).State
			}
			x.state.Path, all = x.FullPath(), append(all, x)
		}
	}
	slices.SortFunc(all, func(a, b scanned) int { return strings.Compare(a.FullPath(), b.FullPath()) })
	return all
}

// checkAs learns what a caller may see by sending the requests that the overviews stand for.
func (e *estate) checkAs(caller *scenario.Stage, all []scanned) {
	tried := map[string]bool{}
	may := func(x scanned, verb engine.Verb, inMount string) bool {
		path := strings.TrimSuffix(strings.TrimSuffix(x.Path, x.Name)+inMount, "/")
		key := fmt.Sprint(verb, x.In.Prefix, path)
		if _, known := tried[key]; !known {
			_, err := caller.In(x.namespace()).Try(verb, path, "")
			tried[key] = !fault.Is(err, fault.Denied)
		}
		return tried[key]
	}
	var seen []scanned
	var found []*conclavev1.FoundCredential
	for _, x := range all {
		p := x.Mount.Engine.Credentials.Describes(x.Name)
		sees := may(x, p.Verb, p.Path)
		if sees {
			seen = append(seen, x)
		}
		if x.namespace() == "" && (sees || x.Mount.Engine.Type == "kv" && may(x, engine.List, path.Dir(p.Path))) {
			found = append(found, x.found(sees))
		}
	}
	e.checkReport(caller, seen)
	for range 4 {
		e.checkInventory(caller, seen)
		e.checkSearch(caller, found)
	}
}

func (e *estate) checkReport(caller *scenario.Stage, seen []scanned) {
	var got, want []string
	for in, more := (&conclavev1.RotationReportRequest{Recursive: true, Limit: 90}), true; more; more = in.After != "" {
		page := caller.Must(engine.Read, "sys/rotation/report", in).(*conclavev1.RotationReport)
		for _, s := range page.Secrets {
			got = append(got, s.String())
		}
		in.After = page.GetNextAfter()
	}
	for _, x := range seen {
		if x.reported() {
			want = append(want, x.state.String())
		}
	}
	sameLines(e, "the rotation report", got, want)
}

func (e *estate) checkInventory(caller *scenario.Stage, seen []scanned) {
	in, selects := &conclavev1.InventoryRequest{Recursive: true, Limit: 90}, func(scanned) bool { return true }
	switch now := e.Node.Now(); e.random.IntN(6) {
	case 0:
		in.Owner, selects = "SHOP", func(x scanned) bool { return strings.EqualFold(x.Owner, "shop") }
	case 1:
		in.Path = e.pick("secret/a", "secret/a/k1", "team", "secret")
		selects = func(x scanned) bool { return strings.HasPrefix(x.FullPath()+"/", in.Path+"/") }
	case 2:
		in.Compromised, selects = true, func(x scanned) bool { return x.Compromised != nil }
	case 3:
		in.Name, selects = "www.example.com", func(x scanned) bool { return slices.Contains(x.Names, "www.example.com") }
	case 4:
		in.ExpiringSeconds = 300 * 3600
		selects = func(x scanned) bool { return !x.Deleted && x.Expires.After(now) && x.Expires.Sub(now) <= 300*time.Hour }
	}
	var got, want []string
	for more := true; more; more = in.After != "" {
		page := caller.Must(engine.Read, "sys/inventory", in).(*conclavev1.Inventory)
		for _, c := range page.Credentials {
			if !strings.HasPrefix(c.Path, "sys/") {
				got = append(got, c.Path)
			}
		}
		in.After = page.GetNextAfter()
	}
	for _, x := range seen {
		if selects(x) {
			want = append(want, x.FullPath())
		}
	}
	sameLines(e, fmt.Sprint("the inventory with ", in), got, want)
}

func (x scanned) found(seen bool) *conclavev1.FoundCredential {
	c := &conclavev1.FoundCredential{Path: x.Path, Kind: x.Kind, Class: x.Values()[0], Owner: x.Owner, Environment: x.Environment, Parent: x.ParentPath()}
	if !seen {
		return c
	}
	c.Names, c.Changed, c.Expires = x.Names, inventory.Stamp(x.Oldest.Truncate(time.Second)), x.state.Expires
	if x.reported() {
		if c.Statuses, c.Due = slices.Clone(x.state.Notes), proto.CloneOf(x.state.Due); c.Due != nil {
			c.Due.Nanos = 0
		}
	}
	if !x.reported() || x.EarlierReadable {
		c.Statuses = append(c.Statuses, "deleted")
	}
	return c
}

func (e *estate) checkSearch(caller *scenario.Stage, all []*conclavev1.FoundCredential) {
	type found = *conclavev1.FoundCredential
	date := func(at *timestamppb.Timestamp) string { return at.AsTime().Format(time.DateOnly) }
	due := "2000-01-01"
	if i := slices.IndexFunc(all, func(c found) bool { return c.Due != nil }); i >= 0 {
		due = date(all[i].Due)
	}
	queries := map[string]func(found) bool{
		"":                     func(found) bool { return true },
		"in:secret/a env:prod": func(c found) bool { return strings.HasPrefix(c.Path, "secret/a/") && c.Environment == "prod" },
		"is:overdue,no-policy": func(c found) bool {
			return slices.Contains(c.Statuses, "overdue") || slices.Contains(c.Statuses, "no-policy")
		},
		"due:" + due: func(c found) bool { return date(c.Due) == due },
	}
	word := e.pick("ret/a", "b/", "k1", "new", "shop", "www")
	queries[word] = func(c found) bool {
		return strings.Contains(strings.ToLower(fmt.Sprintln(c.Path, c.Class, c.Owner, c.Environment, c.Names)), word)
	}
	in := &conclavev1.FindRequest{Query: e.pick(slices.Sorted(maps.Keys(queries))...), Order: e.pick("path", "owner", "changed", "due", "expires"), Limit: 40}
	key := func(c found) string {
		at := map[string]*timestamppb.Timestamp{"changed": c.Changed, "due": c.Due, "expires": c.Expires}[in.Order]
		return fmt.Sprintf("%020d%s\x00%s", cmp.Or(at.GetSeconds(), math.MaxInt64), map[string]string{"owner": c.Owner}[in.Order], c.Path)
	}
	byKey := map[string]string{}
	counts := &conclavev1.FindResponse{Statuses: map[string]uint32{}, DueByDay: make([]uint32, 91), ExpiringByDay: make([]uint32, 91)}
	countDay := func(days []uint32, at *timestamppb.Timestamp) {
		if i := at.GetSeconds()/86400 - e.Node.Now().Unix()/86400; i >= 0 && i < 91 {
			days[i]++
		}
	}
	for _, c := range slices.DeleteFunc(slices.Clone(all), func(c found) bool { return !queries[in.Query](c) }) {
		byKey[key(c)] = c.String()
		counts.Total++
		countDay(counts.DueByDay, c.Due)
		countDay(counts.ExpiringByDay, c.Expires)
		for _, status := range c.Statuses {
			counts.Statuses[status]++
		}
	}
	var got, want []string
	for _, k := range slices.Sorted(maps.Keys(byKey)) {
		want = append(want, byKey[k])
	}
	for more := true; more; more = in.After != "" {
		page := caller.Must(engine.Read, "sys/search", in).(*conclavev1.FindResponse)
		for _, c := range page.Credentials {
			got = append(got, c.String())
		}
		in.After = page.GetNextAfter()
		if page.Credentials, page.NextAfter, page.Time, page.NotCovered = nil, nil, nil, nil; !proto.Equal(page, counts) {
			e.Fatalf("the search %v counts\n%v, and a scan\n%v", in, page, counts)
		}
	}
	sameLines(e, fmt.Sprint("the search ", in), got, want)
}

// checkChecklist covers the rotation step. TestOverviewEqualsAllSecrets in package effective covers
// the input of the steps about labels.
func (e *estate) checkChecklist(all []scanned) {
	all = slices.DeleteFunc(slices.Clone(all), func(x scanned) bool { return x.FullyDeleted() || x.SelfRenewing })
	slices.SortStableFunc(all, func(a, b scanned) int { return strings.Compare(a.In.Prefix, b.In.Prefix) })
	var failing, named []string
	for _, x := range all {
		limit, due := 366*24*time.Hour, x.state.Due.AsTime()
		if x.Class == conclavev1.Class_CLASS_ENCRYPTION_KEY {
			limit = 731 * 24 * time.Hour
		}
		noted := slices.ContainsFunc(x.state.Notes, func(note string) bool {
			return slices.Contains([]string{"compromised", "expired", "failed", "paused", "overdue"}, note)
		})
		if noted || x.state.Due == nil || due.Sub(x.Oldest) > limit || e.Node.Now().Sub(due) >= time.Hour {
			failing = append(failing, x.Path)
		}
	}
	step := e.Must(engine.Read, "sys/checklist", &conclavev1.ChecklistRequest{Fresh: true}).(*conclavev1.Checklist).Steps[6]
	if int(step.Total) != len(all) || int(step.Count) != len(all)-len(failing) {
		e.Errorf("the checklist passes %d of %d, and a scan %d of %d", step.Count, step.Total, len(all)-len(failing), len(all))
	}
	for _, line := range step.Missing {
		if !strings.HasPrefix(line, "the namespace team is sealed") {
			named = append(named, strings.Fields(line)[0])
		}
	}
	sameLines(e, "the checklist", named, failing[:min(len(failing), 20)])
}
