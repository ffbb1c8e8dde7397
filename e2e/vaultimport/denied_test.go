//go:build accept && linux

package vaultimport

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Each name, value, note and rule of the source has a marker of its own.
var (
	markerPattern = regexp.MustCompile(`zmarker[a-z0-9]+`)
	markedSecrets = []string{"zmarkertop", "hr/zmarkerpay", "hr/old/zmarkerbonus", "app/zmarkerdb", "app/web/prod/config"}
)

// referenced has no marker in its name, which the readers of the reference see.
const referenced = "app/shared/prod/target"

// markers says where a caller has seen each marker.
type markers map[string]string

// add ignores the markers that the caller has sent.
func (m markers) add(request string, response any) {
	for _, marker := range markerPattern.FindAllString(fmt.Sprintf("%s", response), -1) {
		if !strings.Contains(request, marker) {
			m[marker] = request
		}
	}
}

type probe struct {
	verb, path string
	input      fields
}

// send searches errors too.
func (p probe) send(t *testing.T, c harness.Caller, seen markers) {
	path, query := p.path, url.Values{}
	var input any
	if p.input != nil && c.SDK != nil {
		input = p.input
	} else if p.input != nil {
		for name, value := range p.input {
			query.Set(name, fmt.Sprint(value))
		}
		path += "?" + query.Encode()
	}
	r, err := c.Try(t.Context(), p.verb, path, input)
	seen.add(fmt.Sprint(p), []any{r.Body, r.Data, err})
}

func plantMarkers(t *testing.T, vault *server) {
	vault.must(t, "DELETE", "sys/mounts/secret", nil)
	for path, kind := range map[string]string{"kv": "kv-v2", "old": "kv", "transit": "transit"} {
		vault.post(t, "sys/mounts/"+path, fields{"type": kind})
	}
	testwait.Eventually(t, func() error {
		_, err := vault.try("POST", "kv/config", fields{"max_versions": 10})
		return err
	})
	for i, name := range markedSecrets {
		vault.post(t, "kv/data/"+name, fields{"data": fields{fmt.Sprint("zmarkerfield", i): fmt.Sprint("zmarkervalue", i)}})
		vault.post(t, "kv/metadata/"+name, fields{"custom_metadata": fields{"note": fmt.Sprint("zmarkernote", i)}})
		vault.post(t, "old/"+name+"v1", fields{"a": fmt.Sprint("zmarkerold", i)})
	}
	vault.post(t, "kv/data/"+referenced, fields{"data": fields{"a": "zmarkertarget"}})
	vault.post(t, "transit/keys/zmarkerkey", fields{"exportable": true, "allow_plaintext_backup": true})
	vault.post(t, "sys/policies/acl/zmarkerpolicy", fields{"policy": `path "kv/*" { capabilities = ["read"] }
path "zmarkerrule" { capabilities = ["read"] }`})
	vault.post(t, "identity/entity", fields{"name": "zmarkerann", "policies": "zmarkerpolicy", "metadata": fields{"a": "zmarkerabout"}})
}

// randomPolicy has only paths and capabilities of Vault, and does not let its holder edit it.
func randomPolicy(random *rand.Rand) string {
	pick := func(words string) string { all := strings.Fields(words); return all[random.IntN(len(all))] }
	const allow = "read list read,list read,list,sudo read,list,update,sudo"
	rules := map[string]string{"kv/metadata/last": "read", "kv/data/copy": "create", "kv/metadata/copy": "create,update", "sys/policies/acl/random*": "deny"}
	for range 1 + random.IntN(3) {
		rules[pick("* * +/* kv/* kv/* kv/d* kv/+/* kv/metadata/* kv/metadata/ kv/data/* old/* transit/* sys/* sys/* sys/policies/* identity/*")] = pick(allow)
	}
	for range random.IntN(6) {
		path := pick("kv/data/ kv/metadata/ kv/metadata/ kv/+/ old/") + pick("* + hr hr/ hr/* hr* hr/+ hr/z* +/old/* app/* app/shared/*")
		if random.IntN(3) == 0 {
			path = pick("kv/* transit/keys transit/keys/* sys/policies/acl/* sys/policies/acl/z* identity/* identity/entity/*")
		}
		rules[path] = pick("deny deny deny deny " + allow)
	}
	var text strings.Builder
	for _, path := range slices.Sorted(maps.Keys(rules)) {
		fmt.Fprintf(&text, "path %q { capabilities = [\"%s\"] }\n", path, strings.ReplaceAll(rules[path], ",", `", "`))
	}
	return text.String()
}

// disclosingProbes tries all reads and lists of the cluster's OpenAPI document, and returns those
// that show a marker to the root token.
func disclosingProbes(t *testing.T, root *server) []probe {
	entity := root.get(t, "identity/entity/name/zmarkerann")["id"].(string)
	all := []probe{
		{"read", "sys/access/what", fields{"identity": "zmarkerann"}},
		{"read", "sys/policies/paths", fields{"entity_id": entity}},
		{"read", "sys/policies/why", fields{"entity_id": entity, "capability": "read", "path": "kv/data/a"}},
		{"read", "kv/data/" + referenced, nil},
		{"read", "sys/variables/app/web", nil},
		{"read", "sys/variables/app/web/prod", nil},
		{"read", "sys/variables/app/web/prod/history", nil},
		{"read", "sys/policies/history/zmarkerpolicy", fields{"version": 1}},
	}
	discloses := func(p probe) bool { seen := markers{}; p.send(t, root.Caller, seen); return len(seen) > 0 }
	for _, p := range all {
		if !discloses(p) {
			t.Errorf("%v shows no marker to the root token", p)
		}
	}
	inKV := append([]string{"", "hr", "hr/old", "app"}, markedSecrets...)
	arguments := map[string][]string{
		"kv": inKV, "old": slices.Clone(inKV[:4]), "transit": {"zmarkerkey"}, "identity": {"zmarkerann", entity}, "sys": {"", "zmarkerpolicy", "kv", "kv/hr/zmarkerpay", "kv/data/hr/zmarkerpay"},
	}
	for _, name := range markedSecrets {
		arguments["old"] = append(arguments["old"], name+"v1")
	}
	var document struct{ Paths map[string]fields }
	noError(t, json.Unmarshal(root.body(t, "GET", "sys/internal/specs/openapi"), &document))
	parameter, paths := regexp.MustCompile(`{\w+}`), map[string]bool{}
	for pattern, methods := range document.Paths {
		for _, argument := range arguments[strings.Split(pattern, "/")[1]] {
			if methods["get"] != nil {
				paths[strings.Trim(parameter.ReplaceAllString(pattern, argument), "/")] = true
			}
		}
	}
	for _, path := range slices.Sorted(maps.Keys(paths)) {
		for _, verb := range []string{"read", "list"} {
			if p := (probe{verb, path, nil}); discloses(p) {
				all = append(all, p)
			}
		}
	}
	return all
}

// probeKVService sends the requests that only gRPC has. The watch replays the import.
func probeKVService(t *testing.T, sdk *client.Client, since *conclavev1.Revision, seen markers) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	kv := conclavev1.NewKVClient(sdk.Conn())
	for _, directory := range []string{"", "hr"} {
		out, err := kv.List(ctx, &conclavev1.ListRequest{Mount: "kv", Prefix: directory, Recursive: true})
		seen.add("recursive list", []any{out, err})
	}
	after := client.Revision{Epoch: since.Epoch, Index: since.Index}
	for event, err := range sdk.KV("kv").Watch(ctx, "", client.WatchOptions{Folder: true, After: after}) {
		if err != nil && !errors.Is(err, client.ErrDenied) {
			t.Fatal(err)
		}
		if seen.add("watch", event.Path); event.Path == "last" {
			return
		}
	}
}

// probeSubscription also receives the target of the reference.
func probeSubscription(t *testing.T, sdk *client.Client, seen markers) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	in := &conclavev1.SubscribeRequest{Secrets: []*conclavev1.SubscribedSecret{{Path: "kv/app/web/prod/config"}, {Path: "kv/hr/zmarkerpay"}, {Path: "old/hr/zmarkerpayv1"}}}
	stream, err := conclavev1.NewSubscriptionsClient(sdk.Conn()).Subscribe(ctx, in)
	noError(t, err)
	for more := true; more; {
		out, err := stream.Recv()
		seen.add(fmt.Sprint("subscription ", in), []any{out, err})
		more = out.GetMore()
	}
}

// probeCopy counts all of a copy as seen.
func probeCopy(t *testing.T, caller, root *server, seen markers) {
	if _, err := caller.try("POST", "sys/move", fields{"from": "kv/hr/zmarkerpay", "to": "kv/copy", "copy": true}); err == nil {
		seen.add("copy", []any{root.get(t, "kv/data/copy")})
		root.must(t, "DELETE", "kv/metadata/copy", nil)
	}
}

func TestAddedRoutesShowNothingThatVaultDenied(t *testing.T) {
	t.Parallel()
	vault, _ := startVault(t)
	plantMarkers(t, vault)
	random, policies := rand.New(rand.NewPCG(testsize.Seed(t), 0)), make([]string, testsize.Rounds(200, 24))
	for i := range policies {
		policies[i] = randomPolicy(random)
		vault.post(t, fmt.Sprint("sys/policies/acl/random", i), fields{"policy": policies[i]})
	}
	c := harness.Start(t, harness.Options{Nodes: 1, Shares: 1, Threshold: 1})
	root, operator := api(c), c.GRPC()
	before, err := conclavev1.NewKVClient(operator.SDK.Conn()).List(t.Context(), new(conclavev1.ListRequest))
	noError(t, err)
	run(t, c, vault)
	root.post(t, "sys/services/app/web", fields{"mount": "kv", "environments": []string{"prod"}})
	for _, name := range []string{referenced, "app/web/prod/config"} {
		root.post(t, "kv/metadata/"+name, fields{"owner": "app", "environment": "prod"})
	}
	root.post(t, "sys/variables/app/web/prod", fields{"grant": true, "set": []fields{{"name": "A", "reference": true, "value": "${kv/" + referenced + "#a}"}}})
	root.post(t, "kv/data/last", fields{"data": fields{"a": "b"}})
	probes, shown := disclosingProbes(t, root), 0
	pushed, copied := markers{}, markers{}
	probeSubscription(t, operator.SDK, pushed)
	if probeCopy(t, root, root, copied); pushed["zmarkertarget"] == "" || len(copied) == 0 {
		t.Fatalf("an operator receives %v, and copies %v", pushed, copied)
	}

	for i, text := range policies {
		login := fields{"policies": []string{fmt.Sprint("random", i)}}
		there, here := vault.as(t, "auth/token/create", login), root.as(t, "auth/token/create", login)
		overGRPC, allowed, seen := operator.As(here.Token), markers{}, markers{}
		for _, p := range probes {
			p.send(t, there.Caller, allowed)
			p.send(t, here.Caller, seen)
			p.send(t, overGRPC, seen)
		}
		probeKVService(t, overGRPC.SDK, before.Revision, seen)
		probeSubscription(t, overGRPC.SDK, seen)
		probeCopy(t, here, root, seen)
		noError(t, overGRPC.SDK.Close())
		for marker, request := range allowed {
			// Lists and the alias sys/policy can be stricter here.
			if shown++; seen[marker] == "" && strings.HasPrefix(request, "{read") && !strings.Contains(request, "sys/policy") {
				t.Errorf("only Vault shows %s, at %s, with the policy\n%s", marker, request, text)
			}
			delete(seen, marker)
		}
		if len(seen) > 0 {
			t.Errorf("Vault denies %v with the policy\n%s", seen, text)
		}
	}
	if shown == 0 {
		t.Error("no policy has allowed anything")
	}
}
