//go:build faults || lint

package server_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/server"
)

// canary is a credential, and a part of it that must not be logged.
type canary struct{ text, secret string }

// sweep sends canaries to a cluster.
type sweep struct {
	*coretest.Stage
	canaries       []canary
	sent, accepted int
}

// newSweep blocks all connections and name lookups of the process, because some routes have default
// endpoints. Its test cannot be parallel.
func newSweep(t *testing.T, disabled ...string) *sweep {
	inject.Set(append(disabled, "connections")...)
	resolver := net.DefaultResolver
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }}
	t.Cleanup(func() {
		inject.Set()
		net.DefaultResolver = resolver
	})
	t.Chdir(t.TempDir())

	s, receiver, password := mountEverything(t), scenario.Receive(t, nil), rand.Text()
	s.Succeeds(engine.Write, "sys/webhooks/all", map[string]any{"url": receiver.URL, "events": "*", "allow_loopback": true})
	for path, input := range map[string]string{
		"secret/data/x": `{"data": {"password": "first"}}`, "transit/keys/x": `{}`, "auth/approle/role/x": `{}`, "identity/entity/name/x": `{}`,
		"pki/root/generate/internal": `{"common_name": "x", "key_type": "ec"}`, "pki/roles/x": `{"allow_any_name": true, "key_type": "ec", "ttl": "1h"}`,
	} {
		s.JSON(engine.Write, path, input)
	}
	key := testca.New(t, "canary").KeyPEM()
	token := s.Must(engine.Write, "auth/token/create", new(conclavev1.CreateTokenRequest)).(*conclavev1.LoginResponse).Token
	address := strings.Replace(receiver.URL, "//", "//user:"+password+"@", 1)
	return &sweep{Stage: s, canaries: []canary{
		{key, strings.Split(key, "\n")[1][48:]}, // the start of the private scalar
		{token, token[4:20]},
		{address, password[:16]},
		{strings.Repeat("a", 220) + " " + address, password[:16]}, // a field is truncated within the password
	}}
}

// routes returns all routes by their verb and full pattern.
func (s *sweep) routes() map[string]*engine.Route {
	all := map[string]*engine.Route{}
	add := func(mount string, e *engine.Engine) {
		for i, r := range e.Routes {
			all[fmt.Sprintf("%s %s/%s %d", r.Verb, mount, r.Pattern, i)] = &e.Routes[i]
		}
	}
	for path, m := range s.Services.Mounts.BuiltIn {
		add(path, m.Engine)
	}
	for _, e := range server.Engines {
		if e.Type == "kv" {
			add("secret", &e) // a new mount of that type has version 1
		} else {
			add(e.Type, &e)
		}
	}
	for _, e := range server.Methods {
		add("auth/"+e.Type, &e)
	}
	return all
}

type fieldPath = []protoreflect.FieldDescriptor

// textFields returns the paths of all strings and bytes in a message, also in lists and maps.
func textFields(parents fieldPath, d protoreflect.MessageDescriptor) (all []fieldPath) {
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		path := append(slices.Clip(parents), f)
		if isText(f) {
			all = append(all, path)
		} else if f.Message() != nil && !slices.Contains(parents, f) {
			all = append(all, textFields(path, f.Message())...)
		}
	}
	return all
}

func isText(f protoreflect.FieldDescriptor) bool {
	return f.Kind() == protoreflect.StringKind || f.Kind() == protoreflect.BytesKind
}

func textValue(f protoreflect.FieldDescriptor, text string) protoreflect.Value {
	if f.Kind() == protoreflect.BytesKind {
		return protoreflect.ValueOfBytes([]byte(text))
	}
	return protoreflect.ValueOfString(text)
}

func setText(m protoreflect.Message, path fieldPath, text string) {
	switch f := path[0]; {
	case f.IsMap():
		entries, key := m.Mutable(f).Map(), f.MapKey().Default().MapKey()
		if isText(f.MapKey()) {
			key = protoreflect.ValueOfString("x").MapKey()
		}
		switch {
		case path[1] == f.MapKey():
			entries.Set(protoreflect.ValueOfString(text).MapKey(), entries.NewValue())
		case isText(path[1]):
			entries.Set(key, textValue(path[1], text))
		default:
			setText(entries.Mutable(key).Message(), path[2:], text)
		}
	case f.IsList() && isText(f):
		m.Mutable(f).List().Append(textValue(f, text))
	case f.IsList():
		setText(m.Mutable(f).List().AppendMutable().Message(), path[1:], text)
	case isText(f):
		m.Set(f, textValue(f, text))
	default:
		setText(m.Mutable(f).Message(), path[1:], text)
	}
}

// plausibleInput has the required strings, so that more requests pass validation.
func plausibleInput(r *engine.Route) proto.Message {
	m := r.Input().ProtoReflect()
	for _, path := range textFields(nil, m.Descriptor()) {
		if len(path) == 1 && proto.GetExtension(path[0].Options(), conclavev1.E_Required).(bool) {
			setText(m, path, "x")
		}
	}
	return m.Interface()
}

// send also uses a token that it gets, because that token's records repeat its name and metadata.
func (s *sweep) send(r *core.Request) {
	ctx, cancel := context.WithTimeout(s.Context(), time.Second) // no job runs that a route may wait for
	defer cancel()
	s.sent++
	r.Edge = "sweep"
	r.Remote = fmt.Sprintf("127.0.0.%d:1", 1+s.sent%200) // malformed requests of one address are only counted above a limit
	results, _, err := s.Core.Do(ctx, r)
	if err != nil {
		return
	}
	s.accepted++
	if login, ok := results[0].Output.(*conclavev1.LoginResponse); ok && login.Token != "" {
		s.send(s.WithToken(login.Token).Request(engine.Read, "auth/token/lookup-self", new(conclavev1.CallRequest)))
	}
}

// sendEverywhere puts canaries in the path and in each field of a route, one place at a time.
func (s *sweep) sendEverywhere(pattern string, r *engine.Route, next func() string) {
	if len(r.Params) > 0 {
		text := next()
		wellFormed := strings.NewReplacer("//", "/", "\n", " ").Replace(strings.TrimSpace(text))
		for _, name := range slices.Compact([]string{text, wellFormed}) {
			s.send(s.Request(r.Verb, coretest.Fill(pattern, name), plausibleInput(r)))
		}
	}
	for _, path := range textFields(nil, r.Input().ProtoReflect().Descriptor()) {
		in := plausibleInput(r)
		setText(in.ProtoReflect(), path, next())
		s.send(s.Request(r.Verb, coretest.Fill(pattern, "x"), in))
	}
}

// sendToEachOutput makes sure that a canary is offered to the audit log, an event and the log.
func (s *sweep) sendToEachOutput() {
	for _, c := range s.canaries {
		r := s.Request(engine.Verb(c.text), "secret/data/x", new(conclavev1.CallRequest))
		r.Namespace = c.text
		s.send(r)
		// This route used to copy a segment of its path to a field, without the scheme of the URL.
		s.send(s.Request(engine.Write, "sys/tools/random/"+strings.ReplaceAll(c.text, "//", "/"), new(conclavev1.RandomRequest)))
		s.Rejects(engine.Write, "sys/rotation/rotate/secret/x", `{"compromised": true}`, "marked as compromised")
		s.Succeeds(engine.Write, "sys/inventory/dismiss/secret/x", map[string]string{"reason": strings.Join(strings.Fields(c.text), " ")})
		s.Services.Host.Logger().Warn("a job failed", "cause", errors.New(c.text))
		if err := s.Services.Host.Note("test", audit.Field{Name: "cause", Value: c.text}); err != nil {
			s.Fatal(err)
		}
	}
}

// leaks returns the lines with a canary in any letter case, by output.
func (s *sweep) leaks() map[string][]string {
	outputs := map[string][]string{"audit log": auditLines(s.Stage), "server log": strings.Split(s.Logged.String(), "\n")}
	if records := strings.Count(strings.Join(outputs["audit log"], ""), `"edge":"sweep"`); records < 2*s.sent {
		s.Errorf("%d requests have only %d audit records", s.sent, records)
	}
	for _, e := range (&scenario.Stage{Stage: *s.Stage}).PendingEvents() {
		outputs["events"] = append(outputs["events"], fmt.Sprint(e))
	}
	found := map[string][]string{}
	for output, lines := range outputs {
		for _, line := range lines {
			lower := strings.ToLower(line)
			if slices.ContainsFunc(s.canaries, func(c canary) bool { return strings.Contains(lower, strings.ToLower(c.secret)) }) {
				found[output] = append(found[output], line)
			}
		}
	}
	return found
}

// Each round sends one of the four canaries to each place, so a full run sends all of them.
func TestNoRouteLogsAMisplacedCredential(t *testing.T) {
	seed := testsize.Seed(t)
	for round := range uint64(testsize.Rounds(4, 1)) {
		t.Run(fmt.Sprint(round), func(t *testing.T) { sweepRoutes(t, seed+round) })
	}
}

func sweepRoutes(t *testing.T, turn uint64) {
	s := newSweep(t)
	next := func() string {
		turn++
		return s.canaries[turn%uint64(len(s.canaries))].text
	}
	s.sendToEachOutput()
	routes := s.routes()
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(routes))) { // writes first, deletions last
		s.sendEverywhere(strings.Fields(name)[1], routes[name], next)
		if _, err := s.Send(engine.Read, "sys/webhooks/all", struct{}{}); err != nil {
			t.Fatalf("the cluster is unusable after %s: %v", name, err)
		}
	}
	t.Logf("%d routes, %d requests, %d accepted", len(routes), s.sent, s.accepted)
	for output, lines := range s.leaks() {
		t.Errorf("%d lines of the %s have a canary, such as %s", len(lines), output, lines[0])
	}
}

func TestCanariesLeakWithoutRedaction(t *testing.T) {
	s := newSweep(t, "redaction")
	s.sendToEachOutput()
	all := s.canaries
	for i := range all {
		if s.canaries = all[i : i+1]; len(s.leaks()) != 3 {
			t.Errorf("canary %d is not found in all three outputs", i)
		}
	}
}
