//go:build accept && linux

package teamyear

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// compare checks that everything is stored as the model says, and then each person's access.
func (y *grantsYear) compare() {
	for _, who := range colleagues {
		y.compareAccess(who)
	}
	for _, app := range y.apps {
		got, err := y.run(y.identityOf(app), app)
		y.expect(err == nil && maps.Equal(got, y.resolved(app)), "%s receives %v and the error %v, want %v", app.app(), got, err, y.resolved(app))
	}
	for _, s := range y.secrets() {
		y.compareRead(lead, s)
	}
	y.compareProtections()
}

func (y *grantsYear) resolved(s *secret) map[string]string {
	all := map[string]string{}
	for _, v := range y.variables(s) {
		all[v.name] = v.text
	}
	return all
}

func (y *grantsYear) obstacleTo(who string, needed role, s *secret) string {
	return y.obstacle(who, needed, s, y.dependents(s))
}

// compareAccess lets a person try to read and change every secret.
func (y *grantsYear) compareAccess(who string) {
	for _, s := range y.secrets() {
		y.compareRead(who, s)
		y.compareWrite(who, s)
		if len(s.versions) > 1 {
			_, _ = y.readOverHTTP(who, s, len(s.versions)-1) // it checks what the response discloses
		}
	}
	for _, app := range y.apps {
		out, err := y.sdk(who).Call(y.Context(), "read", "sys/variables/"+app.app()+"/settings", nil)
		y.compareDisclosure(who, fmt.Sprint(string(out), err))
	}
}

func (y *grantsYear) mayRead(who string, s *secret) bool {
	return y.obstacleTo(who, viewer, s) == "" || y.isShared(who, s, len(s.versions))
}

// compareRead reads as a Vault client, which must get all variables or an error.
func (y *grantsYear) compareRead(who string, s *secret) {
	got, err := y.readOverHTTP(who, s, 0)
	obstacle := y.obstacleTo(who, viewer, s)
	if !y.mayRead(who, s) {
		y.expect(err != nil, "%s reads %s, although "+obstacle, who, s.path)
		y.saw(obstacle, true)
		return
	}
	readsTargets := !slices.ContainsFunc(y.variables(s), func(v variable) bool { return !y.mayRead(who, v.source) })
	y.expect(err == nil || !readsTargets, "%s cannot read %s: %v", who, s.path, err)
	if err != nil {
		return
	}
	want := y.resolved(s)
	y.expect(same(keys(got), keys(want)), "a Vault client gets the variables %v of %s, want %v", keys(got), s.path, keys(want))
	for name, text := range got {
		y.expect(text == want[name], "%s has %s=%s, want %q", s.path, name, text, want[name])
	}
	y.saw("granted read", obstacle == "")
	y.saw("read through a share", obstacle != "")
	y.saw("reference for a Vault client", y.hasReferences(s))
}

// compareWrite sends one of several forbidden writes, or else asks for a permitted one in a dry
// run.
func (y *grantsYear) compareWrite(who string, s *secret) {
	obstacle, isApp := y.obstacleTo(who, developer, s), slices.Contains(y.apps, s)
	if obstacle == "" {
		if isApp && !slices.ContainsFunc(y.variables(s), func(v variable) bool { return y.isGuarded(v.source) }) {
			in := setting("PORT", y.number())
			in.DryRun = true
			err := y.requestChange(who, s, in)
			y.expect(err == nil, "%s cannot change %s: %v", who, s.path, err)
		}
		return
	}
	var err error
	name, v := "INTRUDER", y.number()
	switch way := y.random.IntN(3); {
	case way == 0 && isApp:
		err = y.requestChange(who, s, setting(name, v))
	case way == 1:
		_, err = y.sdk(who).KV("secret").Patch(y.Context(), s.path, map[string]string{name: v.text})
	default:
		err = y.patchOverHTTP(who, s, name, v)
	}
	y.expect(err != nil, "%s changes %s, although "+obstacle, who, s.path)
	if err == nil {
		s.write(who, y.now(), s.current().with(name, v))
	}
}

// compareDisclosure searches a response for credentials that the person can read nowhere.
func (y *grantsYear) compareDisclosure(who, response string) {
	for _, s := range y.secrets() {
		for credential := range s.firstStored {
			if credential != "" && strings.Contains(response, credential) && !y.mayKnow(who, credential) {
				reason := y.obstacleTo(who, viewer, s)
				if y.isShared(who, s, len(s.versions)) {
					reason = "it was removed before the share"
				}
				y.expect(false, "%s gets the value %s of %s, although "+reason, who, credential, s.path)
			}
		}
	}
}

func (y *grantsYear) mayKnow(who, credential string) bool {
	for _, s := range y.secrets() {
		if s.firstStored[credential].IsZero() {
			continue
		}
		if y.obstacleTo(who, viewer, s) == "" {
			return true
		}
		for i, version := range s.versions {
			if y.isShared(who, s, i+1) && version.has(credential) {
				return true
			}
		}
	}
	return false
}

// listed returns the variables as the console shows them.
func (y *grantsYear) listed(app *secret) map[string]*conclavev1.VariableInfo {
	all := map[string]*conclavev1.VariableInfo{}
	for _, v := range y.as(lead).Must(engine.Read, "sys/variables/"+app.app()+"/settings", new(conclavev1.Nothing)).(*conclavev1.ServiceEnvironment).Variables {
		all[v.Name] = v
	}
	return all
}

func (y *grantsYear) compareProtections() {
	for _, app := range y.apps {
		listed := y.listed(app)
		y.expect(listed["PORT"].GetSetting() == app.current()["PORT"].text, "%s hides a setting: %v", app.app(), listed["PORT"])
		for _, v := range y.variables(app) {
			got := listed[v.name]
			isHidden := got.GetKind() == "credential" && got.GetSetting() == ""
			y.expect(isHidden || !y.declared[v.credential], "a declared credential is a setting: %v %v", v, got)
			y.expect(isHidden || !y.secretlyNamed[v.credential], "a generated value with a secret's name is a setting: %v %v", v, got)
			y.expect((got.GetStatus() == "leaked") == y.exposed[v.credential], "%v has leaked: %t, but is listed as %v", v, y.exposed[v.credential], got)
		}
	}
}
