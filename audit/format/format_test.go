package format_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/format"
)

func event(r audit.Record) *format.Event {
	r.Time, r.ID = time.UnixMicro(1_800_000_000_123_456), "r1"
	return &format.Event{Record: &r, UID: "c1:n1:7:sum", Cluster: "c1", Node: "n1", Version: "1.2.3", N: 7}
}

var (
	cefHeader = regexp.MustCompile(`^CEF:0\|(?:(?:[^\\|]|\\[\\|])*\|){6}`)
	cefKey    = regexp.MustCompile(`(?:^| )(\w+)=`)
	cefValue  = regexp.MustCompile(`^(?:[^\\=]|\\[\\=nr])*$`)
)

// fieldsOf returns the values of an event by their dotted names.
func fieldsOf(t *testing.T, f *format.Format, e *format.Event) map[string]any {
	t.Helper()
	line, fields := string(f.Append(nil, e)), map[string]any{}
	if !utf8.ValidString(line) || strings.ContainsFunc(line, func(c rune) bool { return unicode.IsControl(c) || c == '\u2028' }) {
		t.Fatalf("%s: %q is not one printable line", f.Name, line)
	}
	if !f.JSON {
		header := cefHeader.FindString(line)
		extension := line[len(header):]
		values := cefKey.Split(extension, -1)
		for i, key := range cefKey.FindAllStringSubmatch(extension, -1) {
			if _, twice := fields[key[1]]; twice || header == "" || values[0] != "" || !cefValue.MatchString(values[i+1]) {
				t.Fatalf("invalid CEF: %s", line)
			}
			fields[key[1]] = values[i+1]
		}
		return fields
	}
	var flatten func(name string, value any)
	flatten = func(name string, value any) {
		object, ok := value.(map[string]any)
		if !ok {
			fields[name[1:]] = value
		}
		for key, inner := range object {
			flatten(name+"."+key, inner)
		}
	}
	var object any
	if err := json.Unmarshal([]byte(line), &object); err != nil {
		t.Fatalf("%s: %v in %s", f.Name, err, line)
	}
	flatten("", object)
	return fields
}

func TestMappings(t *testing.T) {
	t.Parallel()
	write := audit.Record{
		Kind: audit.Response, Edge: "http, classical key exchange", Remote: "[::ffff:192.0.2.7]:4711", Verb: "write", Operation: "create", Path: "secret/data/a",
		Mount: "secret/", MountType: "kv", Identity: audit.Identity{Kind: "batch token", Name: "app", ID: "acc"}, Policies: []string{"b"},
		IdentityPolicies: []string{"a", "b"}, Decision: "allowed", Duration: 2500 * time.Microsecond,
		Input: []audit.Field{{Name: "object", Hash: []byte{1}}}, Fields: []audit.Field{{Name: "x", Value: "1"}, {Name: "x", Value: "2"}},
	}
	denied, missing, intent := write, write, write
	denied.Decision, denied.Error = "denied", "denied"
	missing.Verb, missing.Error = "list", "not_found"
	intent.Kind = audit.Request
	poll := audit.Record{Kind: audit.Response, Verb: "write", Path: "auth/sso/oidc/poll", Mount: "auth/sso/"}
	pending := poll
	pending.Error = "invalid"
	login := audit.Record{Kind: audit.Response, Verb: "write", Path: "auth/up/login/eve", Mount: "auth/up/", Decision: "denied", Error: "unauthenticated"}
	job := audit.Record{Kind: audit.Event, Path: "sys/jobs/leases"}
	failed := audit.Record{Kind: audit.Event, Path: "sys/rotation/failed"}
	waiting := audit.Record{Kind: audit.Event, Path: "sys/jobs/intents", Fields: []audit.Field{{Name: "waiting", Value: "creds/a/1"}}}
	burst := *format.Rated(&audit.Record{Kind: audit.Event, Path: "sys/detections/denials", Fields: []audit.Field{{Name: "caller", Value: "eve"}, {Name: "remote", Value: "192.0.2.7:1"}}})
	for _, c := range []struct {
		format *format.Format
		record audit.Record
		want   string
	}{
		{format.Vault, write, `{"type": "response", "error": null, "request.operation": "create", "request.remote_address": "192.0.2.7", "request.remote_port": 4711,
			"auth.policies": ["a", "b"], "auth.token_type": "batch", "request.data.object": "hmac-sha256:01", "response.data.x": "1,2", "request.namespace.id": "root"}`},
		{format.Vault, denied, `{"error": "permission denied", "auth.policy_results.allowed": false}`},
		{format.Vault, missing, `{"error": null, "request.operation": "list", "request.path": "secret/data/a/"}`},
		{format.OCSF, write, `{"type_uid": 600301, "category_uid": 6, "time": 1800000000123, "status_id": 1, "actor.user.name": "app", "unmapped.protocol": "http"}`},
		{format.OCSF, intent, `{"status_id": 0}`},
		{format.OCSF, login, `{"type_uid": 300201, "status_id": 2, "user.name": "eve", "service.name": "auth/up/", "severity_id": 3}`},
		{format.OCSF, job, `{"type_uid": 600399, "src_endpoint.name": "n1", "actor.app_name": "conclave", "api.operation": "sys/jobs/leases"}`},
		{format.ECS, write, `{"event.duration": 2500000, "event.sequence": 7, "event.type": ["creation", "allowed"], "conclave.fields": "{\"x\":\"1,2\"}"}`},
		{format.ECS, poll, `{"event.category": ["authentication"]}`},
		{format.ECS, pending, `{"event.category": ["api"]}`},
		{format.ECS, login, `{"event.category": ["authentication"], "event.outcome": "failure", "user.name": "eve"}`},
		{format.CEF, denied, `{"src": "192.0.2.7", "spt": "4711", "act": "create", "outcome": "failure", "cs3": "a,b", "rt": "1800000000123"}`},
		{format.CEF, failed, `{"outcome": "failure", "suser": "conclave"}`},
		{format.OCSF, failed, `{"status_id": 2, "severity_id": 3, "actor.user.name": null}`},
		{format.OCSF, waiting, `{"status_id": 0, "severity_id": 1}`},
		{format.OCSF, burst, `{"status_id": 2, "severity_id": 4, "actor.user.name": "eve", "src_endpoint.ip": "192.0.2.7"}`},
		{format.ECS, burst, `{"event.outcome": "failure", "event.severity": 73, "user.name": "eve", "source.ip": "192.0.2.7"}`},
		{format.CEF, burst, `{"outcome": "failure", "suser": "eve", "src": "192.0.2.7"}`},
		{format.Vault, burst, `{"error": "sys/detections/denials", "conclave.severity": "high", "auth.display_name": "eve", "request.remote_address": "192.0.2.7"}`},
		{format.Native, burst, `{"fields.outcome": "failure", "fields.severity": "high", "fields.caller": "eve"}`},
		{format.Native, job, `{"event_id": "c1:n1:7:sum", "n": null, "sum": null}`},
	} {
		var want map[string]json.RawMessage
		if err := json.Unmarshal([]byte(c.want), &want); err != nil {
			t.Fatal(err)
		}
		got := fieldsOf(t, c.format, event(c.record))
		for name, value := range want {
			text, _ := json.Marshal(got[name])
			if compact, _ := json.Marshal(value); string(text) != string(compact) {
				t.Errorf("%s of %s: %s is %s, want %s", c.format.Name, c.record.Path, name, text, value)
			}
		}
	}
}

// Whatever a caller chooses, an event is one line and has the fields that harmless text gives it.
func FuzzTextIsNoEventOrField(f *testing.F) {
	for _, text := range []string{
		"a\nCEF:0|x|y|1|2|3|4|", "a\r\n{\"type\":\"request\"}", `","admin":"`, ` suser=root `, `\`, `\= a=\\`, "|", "\x00\x1b[2J\u2028\u0085\u202e", "\xff\xc0", "日本\U000e0041",
	} {
		f.Add(text, uint8(len(text)))
	}
	f.Fuzz(func(t *testing.T, text string, kind uint8) {
		with := func(text string) *format.Event {
			text = "x" + text + "x"
			return event(audit.Record{
				Kind: audit.Kind(kind%4 + 1), Verb: text, Path: text, Namespace: text, Remote: text, Edge: text, Mount: text, Requested: text,
				Identity: audit.Identity{Kind: "token", Name: text, ID: text}, Policies: []string{text}, Entity: text, Metadata: map[string]string{"k": text},
				Input: []audit.Field{{Name: "in", Value: text}}, Fields: []audit.Field{{Name: "reason", Value: text}},
			})
		}
		for _, f := range format.All {
			got, want := slices.Sorted(maps.Keys(fieldsOf(t, f, with(text)))), slices.Sorted(maps.Keys(fieldsOf(t, f, with(""))))
			got = slices.DeleteFunc(got, func(key string) bool { return strings.HasPrefix(key, "cn2") }) // CEF marks long text as truncated
			if !slices.Equal(got, want) {
				t.Errorf("%s with %q has the fields %q, want %q", f.Name, text, got, want)
			}
		}
	})
}

func TestCEFValuesFitTheDictionary(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("ä", 2500)
	for _, n := range []int{1, 300} {
		r := audit.Record{Kind: audit.Event, Path: long, Fields: []audit.Field{{Name: "sequence", Value: "7"}}}
		for i := range n {
			r.Fields = append(r.Fields, audit.Field{Name: fmt.Sprint("f", i), Value: long})
		}
		got := fieldsOf(t, format.CEF, event(r))
		message := got["msg"].(string)
		if len(message) > 1023 || !json.Valid([]byte(message)) || !strings.Contains(message, `"sequence":"7"`) || len(got["request"].(string)) > 1023 || got["cn2"] != "1" {
			t.Errorf("with %d long fields: %v", n, got)
		}
	}
}
