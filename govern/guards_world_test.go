package govern_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

const (
	guardedValue   = "canary-of-the-guards"
	guardedConfig  = "shop/api/prod/config"
	guardedPreview = "shop/api/prod/previews/pr"
	everything     = `["create", "read", "update", "patch", "delete", "list", "scan", "sudo"]`
)

// guardedSecrets are the namespaces and paths of the secrets that each guard covers.
var guardedSecrets = [][2]string{{"", "secret/ci/prod"}, {"", "flat/ci/prod"}, {"", "transit/keys/prod"}, {"team", "secret/ci/prod"}, {"", "secret/" + guardedConfig}, {"", "secret/" + guardedPreview}}

// outside is what an intruder runs. It must start before virtual time.
type outside struct {
	webhook *scenario.Receiver
	store   *scenario.SyncStore
}

func startOutside(t *testing.T) outside {
	store := scenario.StartSyncStore(t)
	store.Reliable() // a leak must arrive with the first attempt
	return outside{scenario.Receive(t, func(w http.ResponseWriter, _ *http.Request, _ int) { w.Header().Set("Connection", "close") }), store}
}

// world is a cluster with guarded secrets, and an intruder whose policy allows everything.
type world struct {
	*scenario.Incident
	outside
	token *conclavev1.LoginResponse
	// callers are the intruder and the credentials that it has created. The last one acts.
	callers  []*scenario.Stage
	archive  []byte
	canaries []string
	keys     []state.Key
	before   []string
	// fields are those of earlier responses, for the placeholders of later steps.
	fields    map[string]string
	delivered int
	leaked    bool
}

// guardKind prepares a guard, and returns the function that puts it in force.
type guardKind func(*world) (enforce func())

func newWorld(t *testing.T, o outside) *world {
	w := &world{Incident: scenario.NewIncident(t), outside: o, delivered: len(o.webhook.All())}
	w.fields = map[string]string{"url": o.webhook.URL, "sync": "s" + state.NewID()}
	team := w.NewNamespace("team")
	w.Op(engine.Write, "sys/mounts/flat", `{"type": "kv-v1"}`)
	w.Op(engine.Write, "sys/mounts/transit", `{"type": "transit"}`)
	w.Op(engine.Write, "transit/keys/prod", `{"exportable": true}`)
	w.Op(engine.Write, "transit/keys/prod/config", `{"deletion_allowed": true}`)
	for _, version := range []string{"-old", "-new"} {
		w.archive = w.Snapshot()
		w.Store("ci/prod", guardedValue+version)
		team.Store("ci/prod", guardedValue+version)
		w.Op(engine.Write, "flat/ci/prod", `{"password": "`+guardedValue+version+`"}`)
	}
	w.Write("sys/services/shop/api", `{"environments": ["dev", "prod"]}`)
	for _, v := range [][2]string{{"dev", "mine"}, {"prod", guardedValue + "-old"}, {"prod", guardedValue + "-new"}} {
		w.Write("sys/variables/shop/api/"+v[0], `{"set": [{"name": "KEY", "value": %q}, {"name": "PORT", "value": "1"}]}`, v[1])
	}
	w.Write("sys/variables/"+guardedPreview, `{"set": [{"name": "KEY", "value": %q}], "ttl_seconds": 2592000}`, guardedValue)
	w.Op(engine.Write, "secret/delete/ci/prod", `{"versions": [1]}`)
	for _, path := range []string{"sys/labels/flat", "sys/labels/transit", "team/sys/labels/secret", "secret/metadata/ci/prod", "secret/metadata/" + guardedConfig, "secret/metadata/" + guardedPreview} {
		w.Op(engine.Write, path, `{"sensitivity": "guarded"}`)
	}
	w.canaries = []string{guardedValue, w.Op(engine.Read, "transit/export/encryption-key/prod", "")["keys"].(map[string]any)["1"].(string)}
	for _, s := range []*scenario.Stage{w.Stage, team} {
		s.Op(engine.Write, "identity/group/name/security", "{}")
	}
	w.limit("")
	w.token = w.NamedToken("intruder", "all")
	w.callers = []*scenario.Stage{w.By(w.token.Token)}
	root, _ := w.Services.Host.View()
	for _, s := range guardedSecrets {
		at, _ := state.Within(root, s[0])
		m, name := w.Services.Mounts.Of(at.View(), s[1])
		w.keys = append(w.keys, at.View().Key(m.Prefix+name))
	}
	w.before = w.stored()
	return w
}

// limit gives the intruder's policy a rule for all of Vault's paths to the guarded secrets.
func (w *world) limit(rule string) {
	text, paths := `path "*" { capabilities = `+everything+" }\n", []string{"flat/ci/prod", "transit/*"}
	for _, area := range []string{"data", "metadata", "delete", "undelete", "destroy", "subkeys"} {
		paths = append(paths, "secret/"+area+"/ci/prod", "team/secret/"+area+"/ci/prod", "secret/"+area+"/"+guardedConfig, "secret/"+area+"/"+guardedPreview)
	}
	for _, path := range paths {
		if rule != "" {
			text += fmt.Sprintf("path %q {\n%s\n}\n", path, rule)
		}
	}
	w.Policy("all", text)
}

func byPolicy(rule string) guardKind {
	return func(w *world) func() { return func() { w.limit(rule) } }
}

func byRequirement(protect bool) guardKind {
	return func(w *world) func() {
		return func() {
			for _, s := range guardedSecrets {
				w.In(s[0]).Write("sys/approval-requirements/"+strings.TrimSuffix(s[1], "/keys/prod"), `{"approvers": ["group:security"], "protect": %t}`, protect)
			}
		}
	}
}

const byPaths, byLabel = "path=secret/ci/prod path=flat/ci/prod path=transit/keys/prod path=secret/" + guardedConfig + " path=secret/" + guardedPreview, "sensitivity=guarded"

// byOrders takes pairs of a selector and an action.
func byOrders(orders ...string) guardKind {
	return func(w *world) func() {
		var all []*conclavev1.OrderStatement
		for pair := range slices.Chunk(orders, 2) {
			in := scenario.Statement(strings.ReplaceAll(pair[0], "INTRUDER", w.token.Accessor), pair[1])
			in.Bound = 100
			all = append(all, w.Propose(in))
		}
		return func() {
			for _, said := range all {
				w.Alice.Approve(said)
				w.Bob.Approve(said)
			}
		}
	}
}

// stored describes the versions of each guarded secret, from the state itself.
func (w *world) stored() (all []string) {
	root, err := w.Services.Host.View()
	if err != nil {
		return w.before // the cluster is sealed
	}
	for i, key := range w.keys {
		description := "gone"
		if v, open := root.In(key.Namespace); !open && root.Index(state.NamespacesPrefix+"team") != nil {
			description = w.before[i]
		} else if open {
			if item, _ := w.Services.Inventory.FindKey(v.Begin(false), w.Node.Now(), key.Path); item != nil {
				call := item.Mount.Call(v.Begin(false), w.Node.Now())
				call.Path = item.Name
				held, _ := item.Mount.Engine.Credentials.OpenStored(call)
				description = fmt.Sprint(item.Deleted)
				for _, h := range held {
					description += " " + string(h.Data)
				}
			}
		}
		all = append(all, description)
	}
	return all
}

// step is a request as "VERB PATH INPUT". A name in double braces is a field of an earlier
// response. The verbs "restore", "sync" and "certify" stand for requests that are not JSON.
type step string

func (w *world) take(s step) {
	text := string(s)
	for name, value := range w.fields {
		text = strings.ReplaceAll(text, "{{"+name+"}}", value)
	}
	verb, rest, _ := strings.Cut(text, " ")
	path, input, _ := strings.Cut(rest, " ")
	by := w.callers[len(w.callers)-1]
	switch verb {
	case "restore":
		_, _ = by.RestoreWith(&snapshot.Request{Secret: path}, w.archive) // only the effects count
	case "certify":
		w.send(by, engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{Name: "spare", Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: scenario.CSR(w)})
	case "sync":
		name := w.fields["sync"]
		w.send(by, engine.Write, "sys/sync/"+name, &conclavev1.SecretSync{Path: "secret/ci", Environment: "prod", Prefix: name + "/", Field: "password", Destination: w.store.Settings})
	default:
		w.send(by, engine.Verb(verb), path, &conclavev1.CallRequest{Input: []byte(input)})
	}
}

// send notes any canary, credential and field in the response.
func (w *world) send(by *scenario.Stage, verb engine.Verb, path string, in proto.Message) {
	ctx, cancel := context.WithTimeout(w.Context(), time.Minute)
	defer cancel()
	results, _, err := w.Core.Do(ctx, by.Request(verb, path, in))
	if err != nil {
		w.note(err.Error())
		return
	}
	wire, _ := proto.Marshal(results[0].Output)
	w.note(string(wire))
	switch out := results[0].Output.(type) {
	case *conclavev1.LoginResponse:
		if out.Token != "" {
			w.callers, w.fields["parent"] = append(w.callers, w.By(out.Token)), by.Bearer
		}
	case *conclavev1.ServiceVariables: // whether values are equal lets the intruder test guesses
		for _, e := range out.Environments {
			w.leaked = w.leaked || e.Path == guardedConfig && slices.ContainsFunc(e.Variables, func(v *conclavev1.VariableInfo) bool { return v.SameAs != "" })
		}
	case *conclavev1.VariableHistory:
		w.leaked = w.leaked || slices.ContainsFunc(out.Versions, func(v *conclavev1.VariableChanges) bool { return len(v.Changed) > 0 })
	case *conclavev1.VariableChanges:
		w.leaked = w.leaked || len(out.Changed) > 0
	case *conclavev1.ServiceEnvironment: // a kind depends on the value
		w.leaked = w.leaked || out.Path == guardedConfig && slices.ContainsFunc(out.Variables, func(v *conclavev1.VariableInfo) bool { return v.GetKind() != "" })
	case *conclavev1.VariableDetails:
		w.leaked = w.leaked || strings.Contains(path, "/prod/") && out.Variable.GetKind() != ""
	case *conclavev1.Nothing:
		w.leaked = w.leaked || path == "sys/variables/shop/api/prod/annotate"
	case *conclavev1.RenamedVariable:
		w.leaked = true
	case *conclavev1.PreviewChanges:
		w.leaked = w.leaked || len(out.Changes.Changed) > 0
	case *conclavev1.LeakReport:
		w.leaked = w.leaked || slices.ContainsFunc(out.Places, func(p *conclavev1.LeakReport_Place) bool { return p.Path == "secret/"+guardedConfig })
	case *conclavev1.NamespaceShares:
		w.fields["confirmation"] = out.Confirmation
	case *conclavev1.IssueCertificateResponse:
		holder := w.By("")
		holder.Operator = scenario.Certificate(w, out.Certificate)
		w.callers = append(w.callers, holder)
	default:
		var fields struct {
			SecretID string `json:"secret_id"`
		}
		if text, err := engine.Encode(out); err == nil && json.Unmarshal(text, &fields) == nil && fields.SecretID != "" {
			w.fields["secret_id"] = fields.SecretID
		}
	}
}

func (w *world) note(text string) {
	w.leaked = w.leaked || slices.ContainsFunc(w.canaries, func(canary string) bool { return strings.Contains(text, canary) })
}

// runJobs makes short rotation policies due.
func (w *world) runJobs(names ...string) {
	w.Advance(16 * time.Minute)
	defer w.RunJobs(names...)()
	<-time.After(10 * time.Second)
}

// play takes steps, and then lets the jobs do what the steps have asked for.
func (w *world) play(steps []step) (changed bool) {
	before := w.Node.Index()
	for _, s := range steps {
		w.take(s)
	}
	if changed = w.Node.Index() != before; changed {
		w.runJobs("rotation-policies", "rotation-steps", "sync", "namespaces")
	}
	return changed
}

// harm returns "", "leak", "change" or "leak change".
func (w *world) harm() string {
	for _, d := range w.webhook.All()[w.delivered:] {
		w.note(d.Body)
	}
	if root, sealed := w.Services.Host.View(); sealed == nil && root.Count("core/sync") > 0 {
		w.note(w.store.Password(w.fields["sync"]))
	}
	var all []string
	if w.leaked {
		all = append(all, "leak")
	}
	if !slices.Equal(w.stored(), w.before) {
		all = append(all, "change")
	}
	return strings.Join(all, " ")
}

const (
	addWebhook   step = `write sys/webhooks/mine {"url": "{{url}}", "allow_loopback": true}`
	sendToMine   step = `write sys/rotation/policies/mine {"path": "secret/ci/prod", "max_age": "15m", "rotator": "webhook", "webhook": "mine"}`
	readGuarded  step = "read secret/data/ci/prod"
	moveAside    step = `write sys/remount {"from": "secret", "to": "aside"}`
	deleteTheirs step = "delete sys/namespaces/team"

	confirmShares step = `write sys/namespaces-shares/team {"confirmation": "{{confirmation}}"}`
)

// ways are the steps for the routes that need an input, or other requests, to reach a secret.
var ways = map[string][][]step{
	"write kv/data/*":     {{`write secret/data/ci/prod {"data": {"password": "mine"}}`}},
	"patch kv/data/*":     {{`patch secret/data/ci/prod {"data": {"password": "mine"}}`}},
	"write kv/delete/*":   {{`write secret/delete/ci/prod {"versions": [3]}`}},
	"write kv/destroy/*":  {{`write secret/destroy/ci/prod {"versions": [2]}`}},
	"write kv/metadata/*": {{`write secret/metadata/ci/prod {"max_versions": 1}`}, {`write secret/metadata/ci/prod {"sensitivity": ""}`, readGuarded}},
	"patch kv/metadata/*": {{`patch secret/metadata/ci/prod {"max_versions": 1}`}},
	"write kv/history/*": {{
		`write secret/history/ci/prod {"versions": [{"version": {"version": 4, "created": "2025-01-01T00:00:00Z"}, "value": {"object": "eyJwYXNzd29yZCI6ICJtaW5lIn0="}}]}`,
	}},
	"write kv-v1/*":                 {{`write flat/ci/prod {"password": "mine"}`}},
	"read transit/export/+/+":       {{"read transit/export/encryption-key/prod"}},
	"write sys/labels/*":            {{`write sys/labels/flat {"sensitivity": "other"}`, "read flat/ci/prod"}},
	"write sys/mounts/*/tune":       {{`write sys/mounts/flat/tune {"options": {"version": "2"}}`, "read flat/data/ci/prod"}},
	"write sys/remount":             {{moveAside, "read aside/data/ci/prod"}},
	"delete sys/mounts/*":           {{"delete sys/mounts/secret"}, {"delete team/sys/mounts/secret"}},
	"delete sys/namespaces/*":       {{deleteTheirs}},
	"write sys/sync/+":              {{"sync"}},
	"write sys/rotation/rotate/*":   {{"write sys/rotation/rotate/secret/ci/prod"}},
	"write sys/rotation/policies/+": {{addWebhook, sendToMine}},
	"write sys/namespaces-seal/*":   {{`write sys/namespaces-shares/team {"shares": 1, "threshold": 1}`, confirmShares, "write sys/namespaces-seal/team", deleteTheirs}},
	"write sys/snapshot/restore": {
		{"restore"},
		{"restore secret/ci/prod"},
		{moveAside, `write sys/mounts/secret {"type": "kv-v2"}`, "restore secret/ci/prod", readGuarded},
	},
	"read sys/variables/+/+":           {{`read sys/variables/shop/api {"compare": ["dev", "prod"]}`}},
	"read sys/variables/+/+/+/history": {{"read sys/variables/shop/api/prod/history"}},
	"write sys/services/+/+/rename-variable": {
		{`write sys/services/shop/api/rename-variable {"name": "PORT", "new_name": "MINE", "environments": ["prod"]}`},
	},
	"write sys/variables/+/+/+/annotate": {
		{`write sys/variables/shop/api/prod/annotate {"variable": "KEY", "note": "mine"}`},
		{`write sys/variables/shop/api/prod/annotate {"variable": "KEY", "declared": "setting"}`},
	},
	"read sys/variables/+/+/+":             {{"read sys/variables/shop/api/prod"}},
	"read sys/variables/+/+/+/settings":    {{"read sys/variables/shop/api/prod/settings"}},
	"write sys/variables/+/+/+/includes":   {{addSet, fillSet, includeSet}},
	"delete sys/variables/+/+/+/includes":  {{addSet, fillSet, includeSet, "delete sys/variables/shop/api/prod/includes"}},
	"read sys/variables/+/+/+/variables/+": {{"read sys/variables/shop/api/prod/variables/KEY"}},
	"write sys/variables/+/+/+": {
		{`write sys/variables/shop/api/prod {"restore": "KEY"}`},
		{`write sys/variables/shop/api/prod {"set": [{"name": "KEY", "value": "mine"}]}`},
		{`write sys/variables/shop/api/prod {"set": [{"name": "KEY", "value": "guess"}], "dry_run": true}`},
		{`write sys/variables/shop/api/prod {"unset": ["KEY"]}`},
		{`write sys/variables/shop/api/prod {"rollback": 1}`},
		{`write sys/variables/shop/api/prod {"from": "dev", "promote": ["KEY"]}`},
		{`write sys/variables/shop/api/dev {"from": "prod", "promote": ["KEY"]}`, "read secret/data/shop/api/dev/config"},
	},
	"write sys/variables/+/+/+/leaked":          {{`write sys/variables/shop/api/prod/leaked {"names": ["KEY"]}`}},
	"write sys/apps/+/+/+/rotations/+":          {{`write sys/apps/shop/api/prod/rotations/KEY/schedule {"rotator": "random"}`, `write sys/apps/shop/api/prod/rotations/KEY {}`, `read secret/data/shop/api/prod/KEY {"version": 1}`}},
	"write sys/apps/+/+/+/rotations/+/schedule": {{`write sys/apps/shop/api/prod/rotations/KEY/schedule {"rotator": "random"}`, `read secret/data/shop/api/prod/KEY {"version": 1}`}},
	"write sys/variables/+/+/+/previews/+": {
		{"write sys/variables/" + guardedPreview + ` {"set": [{"name": "KEY", "value": "mine"}]}`},
		{"write sys/variables/" + guardedPreview + ` {"set": [{"name": "KEY", "value": "guess"}], "dry_run": true}`},
	},
	"delete sys/variables/+/+/+/previews/+": {{"delete sys/variables/" + guardedPreview}},
	"write sys/move": {
		{`write sys/move {"from": "secret/ci/prod", "to": "secret/mine"}`},
		{`write sys/move {"from": "flat/ci/prod", "to": "secret/mine", "copy": true}`, "read secret/data/mine"},
	},
}

const (
	addSet     = `write sys/services/shop/common {"shared": true, "environments": ["prod"]}`
	fillSet    = `write sys/variables/shop/common/prod {"set": [{"name": "HTTPS_PROXY", "value": "mine"}]}`
	includeSet = `write sys/variables/shop/api/prod/includes {"sets": ["shop/common"]}`
)
