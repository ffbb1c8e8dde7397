package core_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/reflect/protoregistry"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/engine/kv"
	"github.com/conclave-secrets/conclave/engine/kv1"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// whole are the reads that look like lists and have no after, with the reason.
var whole = map[string]string{
	"sys/share/terms":                 "a ceremony has at most 255 shares",
	"secret/metadata/*":               "the versions are a part of one secret",
	"secret/data/*":                   "one version, in the form for the AWS API",
	"sys/apps/+/+/+/rollout":          "one report, which names at most 100 programs",
	"sys/access/crossings":            "one report, with at most one entry for each identity",
	"sys/access/reviews/+":            "one review",
	"sys/checklist":                   "nine steps",
	"sys/alarms":                      "one status",
	"sys/imports/+":                   "the status of one import",
	"sys/upgrade-check":               "one verdict on all nodes",
	"sys/apps/+/+/+/servers":          "those of one app or secret, which a rotation needs in one state",
	"sys/apps/+/+/+/identities":       "an app has at most 101",
	"sys/apps/+/+/+/identities/+":     "one identity",
	"sys/expirations":                 "one report, with an entry for each operator, issuer and node",
	"sys/lost-writes":                 "one report, with a log for each node",
	"sys/variables/+/+":               "one service",
	"sys/variables/+/+/+/history":     "the retained versions of one environment",
	"sys/apps/+/+/+":                  "one app",
	"sys/variables/+/+/+":             "one environment",
	"sys/variables/+/+/+/variables/+": "one variable",
	"sys/variables/+/+/+/previews":    "an app has at most 500",
	"sys/apps/+/+/+/tokens":           "an app has at most 20",
	"sys/apps/+/+/+/rotations":        "the schedules of one app",
	"sys/variables/+/+/+/includes":    "at most 8",
	"sys/variables/+/+/+/settings":    "one environment",
	"sys/namesakes":                   "at most 10",
	"sys/people":                      "one person",
	"sys/people/self":                 "one person",
	"sys/teams/+/activity":            "the newest 1,000 changes",
	"sys/teams/+":                     "one team",
	"sys/approvals":                   "the open requests are limited, and all requests expire",
	"sys/approvals/+":                 "one request",
	"sys/approval-requirements":       "at most 10,000 short entries",
	"sys/policies/history/*":          "the versions are a part of one policy",
	"sys/profile":                     "one preview",
	"sys/audit":                       "Vault's form of sys/audit-sinks",
	"sys/audit-sinks":                 "at most 16 sinks, and those of the nodes' files",
	"sys/audit-sinks/+":               "one sink",
	"sys/audit-checkpoint":            "one checkpoint",
	"sys/audit-search/*":              "it has pages by time: until, limit and next_until",
	"sys/policies/unused/*":           "the rules of the policies that the request names",
	"sys/breakglass/orders/+":         "one order",
	"sys/breakglass/plan":             "a summary with a limit; the targets of an order have pages",
	"sys/evidence/days":               "one small entry for each day since a time",
	"sys/evidence/frameworks/+":       "one framework",
	"sys/evidence/packs/+":            "one pack",
	"sys/findings/id/+":               "one finding",
	"sys/ha-status":                   "Vault's form of sys/members",
	"sys/internal/ui/mounts":          "Vault's form of sys/mounts and sys/auth",
	"sys/internal/ui/resultant-acl":   "Vault's form of sys/policies/paths-self",
	"sys/leases/top":                  "a ranking",
	"sys/plugins/catalog":             "Vault's form of sys/plugins/catalog/+",
	"sys/quotas/top":                  "a ranking",
	"sys/rotation/impact/*":           "one secret; sys/readers has pages",
	"sys/breakglass/drills/last":      "one report",
	"sys/internal/ui/routes":          "the routes of one engine",
	"sys/breakglass/drills":           "one entry for each kind of credential",
	"sys/rotation/why/*":              "one explanation",
	"sys/seals":                       "at most 8 seals",
	"sys/storage/raft/configuration":  "Vault's form of sys/members",
	"identity/entity/id/*":            "one entity",
	"identity/entity/name/*":          "one entity",
	"identity/lookup/self":            "one entity",
}

// short are the lists that have fewer than two items in the test.
var short = []string{"sys/leases", "sys/leases/lookup/*", "sys/members", "sys/revocations", "sys/version-history"}

// isList errs on the side of too many, so that a new list cannot do without pages unnoticed.
func isList(r *engine.Route) bool {
	if r.Raw != nil { // its response is a document of another protocol
		return false
	}
	if r.Verb != engine.Read {
		return r.Verb.Lists()
	}
	if answer, err := protoregistry.GlobalTypes.FindMessageByName(r.Answers()); err == nil {
		for i := range answer.Descriptor().Fields().Len() {
			if f := answer.Descriptor().Fields().Get(i); f.IsList() && f.Message() != nil {
				return true
			}
		}
	}
	return strings.HasPrefix(r.Summary, "list ")
}

// fillLists gives lists three items, and returns what their patterns' stars stand for.
func fillLists(r *scenario.Incident) map[string]string {
	r.Op(engine.Write, "sys/mounts/plain", `{"type": "kv-v1"}`)
	r.Op(engine.Write, "sys/auth/approle", `{"type": "approle"}`)
	service := httptest.NewServer(http.NotFoundHandler())
	r.Cleanup(service.Close)
	var said *conclavev1.OrderStatement
	var accessor string
	for _, name := range []string{"b", "a-1", "a"} {
		r.Op(engine.Write, "sys/auth/"+name, `{"type": "staff"}`)
		for path, input := range map[string]string{
			"auth/approle/role/%s":      `{"role_id": "NAME"}`,
			"auth/token/roles/%s":       `{}`,
			"cubbyhole/%s":              `{"k": "v"}`,
			"identity/group/name/%s":    `{"type": "external"}`,
			"plain/%s":                  `{"k": "v"}`,
			"sys/apps/team/%s/prod":     `{"identity": "cert"}`,
			"sys/teams/%s":              `{"environments": ["dev"]}`,
			"sys/namespaces/%s":         `{}`,
			"sys/policies/password/%s":  `{"policy": "length = 20\nrule \"charset\" { charset = \"abcdefghijklmnopqrstuvwxyz\" }"}`,
			"sys/quotas/lease-count/%s": `{"path": "auth/NAME/", "max_leases": 1000}`,
			"sys/quotas/rate-limit/%s":  `{"path": "auth/NAME/", "rate": 1000}`,
			"sys/rotation/policies/%s":  `{"path": "secret/NAME/*", "max_age": "900d"}`,
			"sys/sync/%s": `{"path": "secret/none", "environment": "prod", "destination": {"store": "aws", "region": "eu-west-1",
				"client_id": "id", "secret": "s", "url": "` + service.URL + `", "allow_loopback": true}}`,
			"sys/webhooks/%s": `{"url": "` + service.URL + `", "allow_loopback": true}`,
		} {
			r.Must(engine.Write, fmt.Sprintf(path, name), &conclavev1.CallRequest{Input: []byte(strings.ReplaceAll(input, "NAME", name))})
		}
		r.Op(engine.Write, "sys/policies/acl/deleted-"+name, `{"policy": "path \"a\" { capabilities = [\"read\"] }"}`)
		r.Op(engine.Delete, "sys/policies/acl/deleted-"+name, "")
		r.Write("sys/imports/"+name+"/begin", "{}")
		run := r.Write("sys/imports/b/begin", `{"snapshot_time": 1}`)["run"].(string)
		r.Write("sys/imports/b/records", `{"run": %q, "records": [{"path": %q}]}`, run, name)
		wrapped := &conclavev1.ImportWrapped{Digest: fmt.Appendf(nil, "%32s", name), Data: []byte("{}"), Created: 1}
		r.Must(engine.Write, "sys/imports/b/material", &conclavev1.ImportMaterialRequest{Run: run, Items: []*conclavev1.ImportItem{{Key: name, Wrapped: wrapped}}})
		r.Op(engine.Write, "sys/copies/imported", `{"store": "aws", "location": "x", "originals": [{"path": "secret/ci/prod", "name": "`+name+`"}]}`)
		group := r.Op(engine.Read, "identity/group/name/"+name, "").Text("id")
		r.Op(engine.Write, "identity/group-alias", fmt.Sprintf(`{"name": %q, "canonical_id": %q, "mount_accessor": %q}`, name, group, r.Stage.MethodAccessor(name)))
		entity := r.Op(engine.Write, "identity/entity", fmt.Sprintf(`{"name": %q}`, name)).Text("id")
		r.Op(engine.Write, "identity/entity-alias", fmt.Sprintf(`{"name": %q, "canonical_id": %q, "mount_accessor": %q}`, name, entity, r.Stage.MethodAccessor(name)))
		method := r.Op(engine.Write, "identity/mfa/method/totp", fmt.Sprintf(`{"issuer": %q}`, name)).Text("method_id")
		r.Op(engine.Write, "identity/mfa/login-enforcement/"+name, fmt.Sprintf(`{"mfa_method_ids": [%q], "identity_entity_ids": [%q]}`, method, entity))
		r.Op(engine.Write, "identity/oidc/key/"+name, `{"algorithm": "ES256"}`)
		r.Op(engine.Write, "identity/oidc/role/"+name, `{"key": "b"}`)
		r.Op(engine.Write, "auth/approle/role/b/secret-id", `{}`)
		r.Op(engine.Write, "sys/sharing/secret/ci/prod", fmt.Sprintf(`{"with": %q, "ttl": "8h"}`, entity))
		token := r.Token(&conclavev1.CreateTokenRequest{Policies: []string{"ci"}})
		if accessor = token.Accessor; !r.CanRead(token.Token, "ci/prod") {
			r.Fatal("the token does not read")
		}
		said = r.Propose(scenario.Statement("path=secret/*", "rotate"))
	}
	for _, name := range []string{"gdpr", "pci"} {
		r.Op(engine.Write, "sys/evidence/schedules/"+name, `{"interval": "30d"}`)
		r.Op(engine.Write, "sys/evidence/packs", fmt.Sprintf(`{"framework": %q, "since": %q}`, name, time.Now().Add(-time.Hour).Format(time.RFC3339)))
	}
	for _, owner := range []string{"a", "b"} {
		r.Op(engine.Write, "secret/data/reviewed", `{"data": {"k": "v"}}`)
		r.Op(engine.Write, "secret/metadata/reviewed", fmt.Sprintf(`{"owner": %q}`, owner))
		r.Op(engine.Write, "sys/access/reviews", fmt.Sprintf(`{"owner": %q, "reviewers": ["a"]}`, owner))
	}
	r.AddSource("a", "web")
	r.AddSource("b", "web")
	r.Report("a", scenario.FilesReport(scenario.Found("x", "one"), scenario.Found("y", "two")))
	r.SettleFindings()
	r.Services.Readers.HandOver(r.Context())
	directory := r.TempDir()
	r.Stage.ScheduleSnapshots(directory, 5)
	r.Stage.RunJobsAfter(0, r.Stage.HasSnapshotFiles(directory, 1, 0))
	r.Stage.RunJobsAfter(time.Hour, r.Stage.HasSnapshotFiles(directory, 2, 0))
	for _, name := range []string{"a", "b", "c"} {
		r.EnrollmentToken(name)
	}
	for _, name := range slices.Repeat([]string{"a", "b"}, 5) {
		(&scenario.Door{Stage: r.Stage}).ExpectError(fault.Unauthenticated, name, "guess", "with a wrong secret")
	}
	return map[string]string{
		"auth/approle/role/+/secret-id": "b", "sys/breakglass/orders/+/targets": said.Id, "sys/plugins/catalog/+": "auth",
		"sys/imports/+/records": "b", "sys/imports/+/material": "b",
		"sys/readers/*": "secret/data/ci/prod", "sys/sharing/*": "secret/ci/prod", "accessor": accessor,
	}
}

// readPage returns the items of an answer as JSON, and its next_after.
func readPage(s *scenario.Stage, verb engine.Verb, path string, input map[string]any) (items []string, next string) {
	s.Helper()
	text, err := json.Marshal(input)
	if err != nil {
		s.Fatal(err)
	}
	out := s.Must(verb, path, &conclavev1.CallRequest{Input: text})
	var shown, fields map[string]json.RawMessage
	if text, err = s.Core.Encode(out); err != nil || json.Unmarshal(text, &shown) != nil {
		s.Fatalf("%s %s: %s, %v", verb, path, text, err)
	}
	if text, err = engine.Encode(out); err != nil || json.Unmarshal(text, &fields) != nil {
		s.Fatalf("%s %s: %s, %v", verb, path, text, err)
	}
	_ = json.Unmarshal(shown["next_after"], &next) // absent on the last page
	delete(fields, "policies")                     // those behind a list of paths
	delete(fields, "not_covered")                  // repeated on each page
	maps.DeleteFunc(fields, func(name string, _ json.RawMessage) bool { return strings.HasSuffix(name, "_by_day") })
	for _, field := range fields {
		var list []json.RawMessage
		if json.Unmarshal(field, &list) == nil {
			for _, item := range list {
				items = append(items, string(item))
			}
		}
	}
	return items, next
}

func TestEveryListHasPages(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t, coretest.Directory("staff", true))
	r.Stage = r.By(r.Token(&conclavev1.CreateTokenRequest{Policies: []string{"root"}}).Token) // has a cubbyhole
	stars, unused := fillLists(r), maps.Clone(whole)
	mounts := maps.Collect(r.Core.BuiltIn())
	mounts["secret"], mounts["plain"], mounts["auth/approle"] = new(kv.Engine()), new(kv1.Engine()), new(approle.Engine())
	for mount, e := range mounts {
		for _, route := range e.Routes {
			name := mount + "/" + route.Pattern
			if !isList(&route) {
				continue
			}
			if route.Verb == engine.Read && whole[name] != "" {
				delete(unused, name)
				continue
			}
			t.Run(string(route.Verb)+" "+name, func(t *testing.T) {
				enginetest.CheckPaging(t, &route)
				s, input := r.By(r.Bearer), map[string]any{}
				s.TB = t
				switch name {
				case "sys/dr/unreplicated": // takes a fenced cluster: e2e/follower reads its pages
					return
				case "sys/access/who/*", "sys/access/what": // an item can have several grants: govern/effective reads their pages
					return
				case "sys/policies/paths":
					input["accessor"] = stars["accessor"]
				case "sys/policies/paths-self":
					s = s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"ci"}}).Token)
				}
				path := strings.TrimSuffix(mount+"/"+route.Path(stars[name]), "/")
				all, next := readPage(s, route.Verb, path, input)
				if next != "" || len(all) < 2 != slices.Contains(short, name) {
					t.Fatalf("without a limit there are %d items, and next_after is %q; fillLists has to give it two", len(all), next)
				}
				var paged []string
				for input["limit"] = 1; ; input["after"] = next {
					var items []string
					items, next = readPage(s, route.Verb, path, input)
					if paged = append(paged, items...); len(items) > 1 || len(paged) > len(all) || next == input["after"] {
						t.Fatalf("after %v come %v, of %v", input["after"], items, all)
					}
					if next == "" {
						break
					}
				}
				if !slices.Equal(slices.Sorted(slices.Values(paged)), slices.Sorted(slices.Values(all))) {
					t.Errorf("the pages have %v, and the whole list %v", paged, all)
				}
			})
		}
	}
	for name := range unused {
		t.Errorf("%s is no list; take it out of whole", name)
	}
}
