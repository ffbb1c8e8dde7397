//go:build accept && linux

package teamyear

import (
	"maps"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// compare starts every app, and compares what it receives, and all reports, with the model.
func (y *year) compare() {
	for _, app := range y.apps {
		started := y.compareRun(y.identityOf(app), app)
		check := y.as(lead).Must(engine.Write, "sys/apps/"+app.app()+"/check", new(conclavev1.CheckAppRequest)).(*conclavev1.CheckAppResponse)
		failed := slices.ContainsFunc(check.Findings, func(f *conclavev1.AppFinding) bool { return f.Status == "failed" })
		y.expect(failed != started, "%s started: %t, but env check says %v", app.app(), started, check)
		y.saw("failed start", !started)
	}
	y.comparePreview(y.apps[0])
	y.settle()
	for _, app := range y.apps {
		y.compareList(app)
		for _, name := range keys(app.history) {
			y.compareHistory(app, name)
		}
	}
	for _, v := range y.variables(y.apps...) {
		if v.credential != "" {
			y.compareDetails(v)
		}
	}
	for _, s := range y.shared {
		if len(s.versions) > 0 {
			y.compareDependents(s)
		}
	}
	if y.order != nil {
		y.compareOrder()
	}
}

func (y *year) compareRun(who string, app *secret) (started bool) {
	got, err := y.run(who, app)
	want := map[string]string{}
	for _, v := range y.variables(app) {
		want[v.name] = v.text
	}
	y.expect((err == nil) == y.starts(app, app.current()), "%s as %s: got the error %v for %v", app.app(), who, err, app.current())
	y.expect(err != nil || maps.Equal(got, want), "%s receives %v, want %v", app.app(), got, want)
	return err == nil
}

func (y *year) compareList(app *secret) {
	status := map[string]string{}
	for _, v := range y.as(lead).Must(engine.Read, "sys/variables/"+app.app(), new(conclavev1.Nothing)).(*conclavev1.ServiceEnvironment).Variables {
		status[v.Name] = v.GetStatus()
	}
	y.expect(same(keys(status), keys(app.current())), "%s lists %v, want %v", app.app(), status, keys(app.current()))
	for _, v := range y.variables(app) {
		y.compareLeak(v, "list", status[v.name] == "leaked")
		y.expect(v.broken == (status[v.name] == "broken"), "%v is broken: %t, but its status is %q", v, v.broken, status[v.name])
	}
}

// compareLeak accepts both results only for an exposed value that has reached a place without a
// mark, because the product keeps no list of leaked values for the namespace.
func (y *year) compareLeak(v variable, report string, leaked bool) {
	y.expect(leaked || !v.leaked() && !v.source.markedEarlier[v.credential], "%v has the leaked value %s, but %s is clean", v, v.credential, report)
	y.expect(!leaked || y.exposed[v.credential], "%v has %q, which never leaked, but %s says so", v, v.text, report)
	y.saw("leaked literal", leaked && v.source == v.app)
	y.saw("leaked reference", leaked && v.source != v.app)
	y.saw("exposed value without a mark", !leaked && y.exposed[v.credential])
}

func (y *year) compareHistory(app *secret, name string) {
	got := y.as(lead).Must(engine.Read, "sys/variables/"+app.app()+"/history", &conclavev1.VariableHistoryRequest{Variable: name}).(*conclavev1.VariableHistory)
	rest := got.Versions
	for _, c := range app.history[name] {
		if len(rest) == 0 || rest[0].Version != c.version {
			y.expect(c.expired, "the history of %s %s lacks version %d: %v", app.app(), name, c.version, got)
			y.expect(got.Incomplete != nil, "the history of %s %s claims to be complete without version %d: %v", app.app(), name, c.version, got)
			continue
		}
		v := rest[0]
		listed := map[string][]string{"added": v.Added, "changed": v.Changed, "removed": v.Removed}[c.verb]
		y.expect(slices.Contains(listed, name) && strings.HasSuffix(v.CreatedBy, c.by) && v.Created.AsTime().Unix() == c.at.Unix(),
			"%s %s was %s by %s at %v, but its history says %v", app.app(), name, c.verb, c.by, c.at, v)
		y.saw("old change", int(c.version) <= len(app.versions)-retained)
		rest = rest[1:]
	}
	y.expect(len(rest) == 0, "the history of %s %s invents %v", app.app(), name, rest)
}

func (y *year) compareDetails(v variable) {
	got := y.as(lead).Must(engine.Read, "sys/variables/"+v.app.app()+"/variables/"+v.name, new(conclavev1.Nothing)).(*conclavev1.VariableDetails)
	y.compareLeak(v, "inspect", got.Leaked != nil)
	places := []string{"secret/" + v.source.path + "#" + v.field}
	for _, p := range got.Copies {
		places = append(places, p.Path+"#"+p.Field)
	}
	y.expect(same(places, y.places(v.credential)), "inspect finds %v in %v, want %v", v, places, y.places(v.credential))
	y.saw("copy", len(got.Copies) > 0)

	var readers, certain []string
	for _, r := range got.Readers {
		if readers = append(readers, r.Name); !r.Uncertain {
			certain = append(certain, r.Name)
		}
	}
	y.compareReaders("inspect", v.source, v.credential, readers, got.Omitted)
	for _, who := range y.everyone {
		listed := mentions(certain, who)
		hasHad := slices.ContainsFunc(y.secrets(), func(s *secret) bool { return !s.contacts[contact{who, v.credential}].IsZero() })
		y.expect(!listed || hasHad, "%s cannot know %v, but is among %v", who, v, got.Readers)
		y.saw("person among readers", listed)
	}
}

func (y *year) compareReaders(report string, s *secret, credential string, readers, notes []string) {
	for _, who := range keys(s.lastUse) {
		if at, knows := s.contacts[contact{who, credential}]; knows {
			y.expect(mentions(readers, who) || y.disclaimed(s, credential, at, notes),
				report+" omits %s, who had %s in %s %d days ago: %v %q", who, credential, s.path, y.now().Sub(at)/day, readers, notes)
		}
	}
}

// disclaimed reports whether a contact is too old to be remembered, or was with a version that a
// move has discarded, and the report says so.
func (y *year) disclaimed(s *secret, credential string, at time.Time, notes []string) bool {
	isOld, isGone := y.now().Sub(at) >= memory, at.Before(s.leftBehind[credential])
	return isOld && mentions(notes, "90 days") || isGone && mentions(notes, "before it was moved")
}

func (y *year) compareDependents(s *secret) {
	readers, err := y.sdk(lead).KV("secret").Readers(y.Context(), s.path)
	y.ok(err)
	var got, want []string
	for _, d := range readers.Dependents {
		got = append(got, d.Service+"/"+d.Environment+" "+d.Variable+" "+d.Field)
	}
	for _, v := range y.dependents(s) {
		want = append(want, v.String()+" "+v.field)
	}
	y.expect(same(got, want), "the dependents of %s are %q, want %q", s.path, got, want)
}

func (y *year) compareLeakReport(leaked variable, got *conclavev1.LeakReport) {
	var places, users, readers []string
	for _, p := range got.Places {
		places = append(places, p.Path+"#"+p.Field)
	}
	y.expect(same(places, y.places(leaked.credential)), "the leak is reported in %v, want %v", places, y.places(leaked.credential))
	for _, v := range y.variables(y.apps...) {
		if v.credential == leaked.credential {
			users = append(users, v.app.app())
		}
	}
	y.expect(same(got.UsedBy, slices.Compact(users)), "the leaked value is used by %v, want %v", got.UsedBy, users)
	for _, r := range got.Readers {
		readers = append(readers, r.Name)
	}
	for _, s := range y.secrets() {
		if s.current().has(leaked.credential) {
			y.compareReaders("the leak's report", s, leaked.credential, readers, got.Notes)
		}
	}
}

func (y *year) compareOrder() {
	done := y.orderIsDone()
	y.saw("order waits", !done)
	if y.saw("order done", done); !done {
		return
	}
	for _, v := range y.variables(y.apps...) {
		y.expect(!v.leaked() || !slices.Contains(y.ordered, v.credential), "the order is done, but %v has %s: %v", v, v.credential, y.TargetsOf(y.order))
	}
	y.order = nil
}

// compareLeaver expects every place of each credential that the leaver has had anywhere.
func (y *year) compareLeaver(got *conclavev1.MemberReport) {
	for _, s := range y.secrets() {
		for _, credential := range keys(s.firstStored) {
			at, knows := s.contacts[contact{y.who, credential}]
			if !knows || credential == "" {
				continue
			}
			for _, place := range y.places(credential) {
				path, field, _ := strings.Cut(place, "#")
				listed := slices.ContainsFunc(got.Read, func(k *conclavev1.KnownSecret) bool {
					return k.Path == path && (len(k.Fields) == 0 || slices.Contains(k.Fields, field))
				})
				isUnknown := !s.retains(credential) && mentionsGone(got.NotCovered, s.path)
				y.expect(listed || isUnknown || y.disclaimed(s, credential, at, got.NotCovered), "%s had %s in %s %d days ago, but the report omits %s: %v", y.who, credential, s.path, y.now().Sub(at)/day, place, got)
				y.saw("leaver knew a value", listed)
			}
		}
	}
}

func same(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

// mentions reports whether one of the lines contains all parts.
func mentions(lines []string, parts ...string) bool {
	return slices.ContainsFunc(lines, func(line string) bool {
		return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) })
	})
}
