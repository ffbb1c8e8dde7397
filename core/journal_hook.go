package core

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/core/trail"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/redact"
)

const maxFact = 300

// journalChange records a request that changes access or a control, in its own transaction and in
// its audit record. Evidence packs, audit searches and team activity thus have the same text.
func (c *call) journalChange(a *attempt, t mount.Target, op *Op, call *engine.Call) error {
	if err := c.core.inventory.JournalWrites(a.tx, a.now, c.identity.Author); err != nil {
		return err
	}
	declared := journal.Declarations()[journal.Route{Engine: t.Mount.Engine.Type, Pattern: t.Route.Pattern}]
	described := slices.IndexFunc(call.Facts, func(f engine.Fact) bool { return f.Name == engine.FactChange })
	if declared.Kind == "" || declared.IfDescribed && described < 0 {
		return nil
	}
	if described < 0 {
		described = len(call.Facts)
		call.Facts = append(call.Facts, engine.Fact{Name: engine.FactChange, Value: summarize(t.Route, call.Facts)})
	}
	if input := settingsOf(op.message()); input != "" && !t.Route.Anonymous {
		call.Facts[described].Value += " (" + input + ")"
	}
	for _, warning := range call.Warnings { // a handler can ignore a part of its input
		text, _ := redact.Truncate(warning, maxFact)
		call.Facts[described].Value += "; warning: " + text
	}
	e := &journal.Entry{Object: op.Path, By: cmp.Or(c.identity.Author(), "a caller without a login"), Detail: call.Facts[described].Value, RequestId: c.request.ID}
	if t.Mount.Engine.Type == "identity" {
		if err := c.core.people().JournalMembers(a.tx, a.now, e.By); err != nil {
			return err
		}
	}
	team, environment := c.ownerOf(a.tx.View, t, op.Path)
	e.Team = team
	if environment != "" {
		e.Environments = []string{environment}
	}
	if team != "" {
		verb := "changed "
		if op.Verb == engine.Delete {
			verb = "removed "
		}
		e.Sentence = cmp.Or(call.Sentence, verb+journal.Subject(e))
	}
	return journal.Add(a.tx, a.now, journal.OfTeam(declared.Kind, team), e)
}

func summarize(r *engine.Route, facts []engine.Fact) string {
	text := r.Summary
	for _, f := range facts {
		if engine.SaysWhatChanged(f.Name) {
			value, _ := redact.Truncate(f.Value, maxFact)
			text += "; " + strings.ReplaceAll(f.Name, "_", " ") + ": " + value
		}
	}
	return text
}

// settingsOf returns what the audit record has of a request's input. Secrets are hidden.
func settingsOf(input proto.Message) string {
	const most = 1024
	var all, names []string
	for _, f := range trail.Fields(nil, input, true, nil) {
		all, names = append(all, f.Name+"="+f.Value), append(names, f.Name)
	}
	if update, ok := input.(interface{ GetGiven() []string }); ok {
		for _, name := range update.GetGiven() {
			f := input.ProtoReflect().Descriptor().Fields().ByName(protoreflect.Name(name))
			switch {
			case f == nil || slices.Contains(names, name):
			case input.ProtoReflect().Has(f):
				all = append(all, name+" changed")
			case f.Kind() == protoreflect.BoolKind:
				all = append(all, name+"=false")
			default:
				all = append(all, name+" cleared")
			}
		}
	}
	text, _ := redact.Truncate(strings.Join(all, ", "), most)
	return text
}

// ownerOf goes by the names in a request's path.
func (c *call) ownerOf(v *state.View, t mount.Target, path string) (team, environment string) {
	if t.Mount.Engine.Type != "sys" {
		return teams.Of(v, t.Mount.Prefix+t.Route.Path(t.Rest))
	}
	switch parts := strings.Split(path, "/"); {
	case len(parts) >= 5 && (parts[1] == "apps" || parts[1] == "variables"):
		return teams.Of(v, teams.AppsPrefix+strings.Join(parts[2:5], "/"))
	case len(parts) >= 3 && (parts[1] == "teams" || parts[1] == "services"):
		if _, exists := teams.Find(v, parts[2]); exists {
			return parts[2], ""
		}
	case len(parts) == 4 && parts[1] == "findings":
		return teams.Of(v, "core/findings/sources/"+parts[3])
	}
	if m, name := c.core.mounts.Of(v, t.Rest); m != nil {
		return teams.Of(v, m.Prefix+name)
	}
	return "", ""
}
