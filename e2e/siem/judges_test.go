//go:build accept && linux

package siem

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/format"
	"github.com/conclave-secrets/conclave/audit/sink"
	"github.com/conclave-secrets/conclave/audit/sink/sinktest"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/canary"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// sampleLog returns a log with every kind of record, and the secret values of its requests.
func sampleLog(t *testing.T) (dir string, secrets []string) {
	c, all := clienttest.Start(t, 1), slices.Clone(requests)
	for _, text := range []string{"a\nb", `","x":"`, "a|b=c\\", "\u202e日本"} {
		all = append(all, request{"root", "GET", "secret/data/" + url.PathEscape(text), ``},
			request{"root", "POST", "auth/token/create", fmt.Sprintf(`{"display_name": %s, "meta": {"a.b": %[1]s}}`, must(json.Marshal(text))(t))},
			request{"last", "GET", "auth/token/lookup-self", ``})
	}
	secrets = append(send(t, harness.HTTPS(t, string(c.Config.CA)), c.Vault[0], c.RootToken, all), c.RootToken)
	c.StopNode(0)
	dir = filepath.Join(c.Dir, "n1", "audit")
	origin := must(audit.OriginOf(dir))(t)
	log := must(audit.Open(audit.Options{Dir: dir, Node: origin.Node, Cluster: origin.Cluster}))(t)
	must(log.Append(
		&audit.Record{Kind: audit.RelayUnknown, Time: time.Now(), ID: "r", Remote: "[2001:db8::1]:1", Verb: "write", Path: "secret/data/a"},
		&audit.Record{Kind: audit.Event, Time: time.Now(), Remote: "2001:db8::/64", Path: "sys/refusals"},
	))(t)
	must(0, log.Close())(t)
	return dir, secrets
}

func ship(t *testing.T, dir string, settings *sink.Settings) {
	to := must(sink.Open(settings, sink.Scope{Trusted: true}, sink.Source{Cluster: "c1", Node: "n1", Version: "1.2.3"}))(t)
	must(0, sink.NewShipper(to, audit.FollowDir(dir, 0)).Run(t.Context()))(t)
}

func eventsOf(t *testing.T, dir string, f *format.Format) []string {
	r := sinktest.Start(t, "http")
	r.Settings.Format = f.Name
	ship(t, dir, r.Settings)
	if len(r.Events()) < len(requests) {
		t.Fatalf("%s has only %d events", f.Name, len(r.Events()))
	}
	return r.Events()
}

// ocsfTypes are the JSON types of the attributes of OCSF that events may have, besides "unmapped".
var ocsfTypes = map[string]string{
	"float64": `time category_uid class_uid activity_id type_uid severity_id status_id duration src_endpoint.port`,
	"string": `class_name activity_name status_code status_detail metadata.version metadata.uid metadata.correlation_uid metadata.product.name
		metadata.product.vendor_name metadata.product.version src_endpoint.ip src_endpoint.name dst_endpoint.name user.name user.uid service.name actor.app_name
		actor.user.name actor.user.uid api.operation api.request.uid api.service.name resources.name resources.type resources.namespace`,
}

var ocsfRequired = map[float64]string{3002: "user.name service.name", 6003: "actor api.operation src_endpoint"}

func TestFormatsHaveNoSecretsAndOCSFItsFields(t *testing.T) {
	t.Parallel()
	dir, secrets := sampleLog(t)
	for _, f := range format.All {
		if hits := canary.New(secrets...).Text(f.Name, strings.Join(eventsOf(t, dir, f), "\n")); len(hits) > 0 {
			t.Error(hits)
		}
	}
	for _, event := range eventsOf(t, dir, format.OCSF) {
		fields := flatten(t, event)
		class, _ := fields["class_uid"].(float64)
		activity, _ := fields["activity_id"].(float64)
		if ocsfRequired[class] == "" || fields["type_uid"] != class*100+activity || fields["category_uid"] != float64(int(class)/1000) {
			t.Errorf("wrong class: %s", event)
		}
		for name := range strings.FieldsSeq(ocsfRequired[class] + " time severity_id metadata.version metadata.product.name") {
			if fields[name] == nil {
				t.Errorf("%s is missing: %s", name, event)
			}
		}
		for name, value := range fields {
			if _, object := value.(map[string]any); !object && name != "resources" && !strings.HasPrefix(name, "unmapped.") &&
				!slices.Contains(strings.Fields(ocsfTypes[fmt.Sprintf("%T", value)]), name) {
				t.Errorf("%s is no attribute, or has another type: %s", name, event)
			}
		}
	}
}

func TestIndependentParsersReadEveryFormat(t *testing.T) {
	testsize.FullOnly(t, "it downloads and builds the parsers")
	dir, _ := sampleLog(t)
	judge := filepath.Join(t.TempDir(), "judges")
	run(t, "judges", "", nil, "go", "build", "-o", judge, ".")
	for _, f := range format.All {
		want := strings.Join(eventsOf(t, dir, f), "\n") + "\n"
		if got := run(t, "", syslogOf(t, dir, f), nil, judge, "syslog"); got != want {
			t.Errorf("go-syslog reads %s as\n%s", f.Name, got)
		}
		if got := run(t, "", otlpOf(t, dir, f), nil, judge, "otlp"); got != want {
			t.Errorf("pdata reads %s as\n%s", f.Name, got)
		}
	}
	checkECS(t, eventsOf(t, dir, format.ECS))
}

func syslogOf(t *testing.T, dir string, f *format.Format) string {
	l, read := must(net.Listen("tcp", "127.0.0.1:0"))(t), make(chan []byte, 1)
	defer l.Close()
	go func() {
		if c, err := l.Accept(); err == nil {
			text, _ := io.ReadAll(c)
			read <- text
			_ = c.Close()
		}
	}()
	ship(t, dir, &sink.Settings{Type: "syslog", Address: "tcp://" + l.Addr().String(), Format: f.Name, MaxEventBytes: 1 << 16})
	return string(<-read)
}

// otlpOf returns all requests as one, which protobuf allows.
func otlpOf(t *testing.T, dir string, f *format.Format) string {
	var all strings.Builder
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(&all, r.Body) }))
	ship(t, dir, &sink.Settings{Type: "otlp", Address: server.URL, Format: f.Name})
	server.Close()
	return all.String()
}

// checkECS compares events with the fields in Elastic's package.
func checkECS(t *testing.T, events []string) {
	dir := t.TempDir()
	run(t, dir, "", nil, "tar", "xzf", strings.TrimSpace(run(t, dir, "", nil, "npm", "pack", "--silent", "@elastic/ecs@9.4.0")))
	var schema map[string]struct {
		Type      string
		Normalize []string
		Allowed   []struct {
			Name  string
			Types []string `json:"expected_event_types"`
		} `json:"allowed_values"`
	}
	must(0, json.Unmarshal([]byte(run(t, dir, "", nil, "node", "-p", `JSON.stringify(require("./package/generated/ecs_flat.js").EcsFlat)`)), &schema))(t)
	for _, event := range events {
		fields := flatten(t, event)
		for name, value := range fields {
			if _, object := value.(map[string]any); object || strings.HasPrefix(name, "conclave.") {
				continue
			}
			field, values := schema[name], []any{value}
			if list, ok := value.([]any); ok != slices.Contains(field.Normalize, "array") {
				t.Errorf("ECS and the event disagree whether %s is a list: %s", name, event)
			} else if ok {
				values = list
			}
			for _, v := range values {
				valid := hasECSType(v, field.Type) && field.Allowed == nil
				for _, allowed := range field.Allowed {
					unexpected := func(kind any) bool { return allowed.Types != nil && !slices.Contains(allowed.Types, kind.(string)) }
					valid = valid || v == allowed.Name && !slices.ContainsFunc(fields["event.type"].([]any), unexpected)
				}
				if !valid {
					t.Errorf("%s is no field of ECS, or cannot be %v: %s", name, v, event)
				}
			}
		}
	}
}

func hasECSType(value any, kind string) bool {
	text, isText := value.(string)
	_, noTime := time.Parse(time.RFC3339, text)
	_, noAddress := netip.ParseAddr(text)
	_, isNumber := value.(float64)
	return map[string]bool{"keyword": isText, "long": isNumber, "date": noTime == nil, "ip": noAddress == nil}[kind]
}
