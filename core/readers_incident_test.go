package core_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
)

// All reads of one caller went to one shard of the node's memory, which dropped those beyond 4,096.
func TestBulkReadIsRecorded(t *testing.T) {
	t.Parallel()
	const n = 4200
	s := setUp(t).unseal()
	s.core.HandOverReaders(t.Context()) // the first one also reads the audit log
	for first := 0; first < n; first += 100 {
		write, read := s.request(engine.Write, "", nil), s.request(engine.Read, "", nil)
		write.Ops, read.Ops = nil, nil
		for i := range 100 {
			path := fmt.Sprint("secret/data/t", first+i)
			write.Ops = append(write.Ops, s.request(engine.Write, path, put("", "value")).Ops...)
			read.Ops = append(read.Ops, s.request(engine.Read, path, new(conclavev1.GetRequest)).Ops...)
		}
		if _, err := s.do(write); err != nil {
			t.Fatal(err)
		}
		if _, err := s.do(read); err != nil {
			t.Fatal(err)
		}
	}
	s.core.HandOverReaders(t.Context())
	if err := s.hasBelow("core/readers/", n); err != nil {
		t.Error(err)
	}
}

func (r *response) since(ago time.Duration) string {
	return " since=" + r.node.clock.Add(-ago).UTC().Format(time.RFC3339)
}

// Each of these reads was missing from the record, or lost its reader when the token ended.
func TestOrdersFindEveryRead(t *testing.T) {
	t.Parallel()
	const reader, secret = "billing", "secret/ci/prod"
	loggedOut := func(r *response, token string) {
		if !r.served(token, "ci/prod") {
			r.Fatal("the read is denied")
		}
		r.core.HandOverReaders(r.Context())
		if _, err := r.as(token, engine.Write, "auth/token/revoke-self", ""); err != nil {
			r.Fatal(err)
		}
	}
	for name, c := range map[string]struct {
		read func(r *response) (selector string)
		want string
	}{
		"after a confirmation": {func(r *response) string {
			token := r.token(&conclavev1.CreateTokenRequest{DisplayName: reader, Policies: []string{"ci"}, TtlSeconds: 20 * 86400}).Token
			r.by(token).op(engine.Write, "sys/readers/secret/data/ci/prod", `{"version": 1}`)
			r.core.HandOverReaders(r.Context())
			r.later(10 * 24 * time.Hour)
			r.served(token, "ci/prod")
			r.core.HandOverReaders(r.Context())
			return "read=" + secret + r.since(time.Hour)
		}, reader},
		"wrapped": {func(r *response) string {
			r.wrapped(r.named(reader, "ci").Token, "ci/prod")
			r.core.HandOverReaders(r.Context())
			return "read=" + secret + r.since(time.Hour)
		}, reader},
		"not reported yet": {func(r *response) string {
			r.served(r.named(reader, "ci").Token, "ci/prod")
			return "read=" + secret + r.since(time.Hour)
		}, reader},
		"before signing off": {func(r *response) string {
			token := r.named(reader, "ci").Token
			r.served(token, "ci/prod")
			r.by(token).op(engine.Delete, "sys/readers/secret/data/ci/prod", "")
			return "read=" + secret + r.since(time.Hour)
		}, reader},
		"by an entity whose group is gone": {func(r *response) string {
			token, entity := r.login("dir", `{"name": "ann"}`)
			r.op(engine.Write, "identity/group/name/ci", `{"policies": ["ci"], "member_entity_ids": ["`+entity+`"]}`)
			loggedOut(r, token)
			r.op(engine.Delete, "identity/group/name/ci", "")
			return "entity=" + entity
		}, secret},
		"by a role that has lost its policy": {func(r *response) string {
			login := r.appRole()
			token, _ := login()
			loggedOut(r, token)
			r.op(engine.Write, "auth/approle/role/runner", `{"token_policies": "web"}`)
			return "role=auth/approle/role/runner"
		}, secret},
		"by a child of a revoked token": {func(r *response) string {
			parent := r.named("parent", "ci")
			loggedOut(r, r.by(parent.Token).token(&conclavev1.CreateTokenRequest{DisplayName: "child"}).Token)
			r.by(parent.Token).op(engine.Write, "auth/token/revoke-self", "")
			return "token=" + parent.Accessor
		}, secret},
		"possible through a share": {func(r *response) string {
			_, entity := r.login("dir", `{"name": "ann"}`)
			r.op(engine.Write, "sys/sharing/"+secret, `{"with": "`+entity+`"}`)
			return "entity=" + entity
		}, secret},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := setUpResponse(t, coretest.Directory("dir", false))
			r.op(engine.Write, "sys/auth/dir", `{"type": "dir"}`)
			if got := listed(r.planOf(c.read(r)).Targets, false); !slices.Contains(strings.Fields(got), c.want) {
				t.Errorf("the plan has %q, and not %s", got, c.want)
			}
		})
	}
}

func TestPlansSayWhenReadersAreIncomplete(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	first := r.named("first", "ci")
	r.served(first.Token, "ci/prod")
	r.by(first.Token).op(engine.Write, "auth/token/revoke-self", "")
	read := "read=secret/ci/prod" + r.since(time.Hour)
	if got := r.leftOut(read, "incomplete-readers"); got != "" {
		t.Errorf("a complete record: %s", got)
	}
	r.later(time.Second)
	for i := range 100 {
		r.served(r.named(fmt.Sprint("t", i), "ci").Token, "ci/prod")
	}
	for _, selector := range []string{read, "token=" + first.Accessor} {
		if got := r.leftOut(selector, "incomplete-readers"); !strings.Contains(got, "secret/ci/prod: it had too many readers") {
			t.Errorf("%s: %q", selector, got)
		}
	}
	r.later(2 * time.Hour)
	if got := r.leftOut("read=secret/ci/prod"+r.since(time.Minute), "incomplete-readers", order.Revoke); got != "" {
		t.Errorf("since the reader was dropped: %q", got)
	}

	r.commitDirectly(func(tx *state.Tx) error { tx.Promote(11); return nil })
	if got := r.leftOut("token="+first.Accessor, "incomplete-readers", order.Rotate); !strings.Contains(got, "failover") {
		t.Errorf("after a promotion: %q", got)
	}
	if gaps := fmt.Sprint(r.op(engine.Read, "sys/readers/secret/data/ci/dev", "")["gaps"]); !strings.Contains(gaps, "failover") {
		t.Errorf("the list of readers has the gaps %s", gaps)
	}
}

// A program that read the key at its start was dropped after 90 days, so one other reader ended the
// grace period.
func TestRotationWaitsForLongRunningReader(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUp(t).unseal()
		s.policy("app", `path "secret/data/key" { capabilities = ["read"] }`)
		s.must(engine.Write, "secret/data/key", classed("first", conclavev1.Class_CLASS_PASSWORD))
		s.op(engine.Write, "sys/rotation/policies/all", `{"max_age": "90d", "grace": "7d", "rotator": "generate"}`)
		read := func(name string) {
			s.reads(s.token(&conclavev1.CreateTokenRequest{DisplayName: name, Policies: []string{"app"}}).Token, "key")
			s.core.HandOverReaders(t.Context())
		}
		read("daemon")
		s.later(90 * 24 * time.Hour)
		s.awaitStep("key", "grace")
		read("web")
		s.later(2 * time.Minute)
		stop := s.runJobs()
		<-time.After(time.Minute)
		if stop(); s.why("key")["step"] != "grace" {
			t.Errorf("the grace period has ended; the readers are %q", s.readers("secret/data/key"))
		}
	})
}

// Runs that had their number in the display name each stayed a reader.
func TestNumberedRunsAreOneProgram(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	for _, name := range []string{"app1", "worker-1", "job-9", "job-10", "job-11", "app2", "worker-2"} {
		r.later(time.Minute)
		token := r.named(name, "ci").Token
		r.served(token, "ci/prod")
		if r.core.HandOverReaders(t.Context()); !strings.HasPrefix(name, "worker") {
			r.by(token).op(engine.Write, "auth/token/revoke-self", "")
		}
	}
	var names []string
	for _, x := range r.op(engine.Read, "sys/readers/secret/data/ci/prod", "")["readers"].([]any) {
		names = append(names, x.(map[string]any)["name"].(string))
	}
	if slices.Sort(names); strings.Join(names, " ") != "app1 app2 job-11 worker-1 worker-2" {
		t.Errorf("the readers are %q", names)
	}
}

// Each run of a job counted as a reader of its own, so the record was full, the rotation took the
// whole grace period, and its event named 99 stragglers.
func TestEndedRunsAreNotStragglers(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		r := setUpResponse(t)
		login := r.appRole()
		run := func() {
			r.later(12 * time.Hour)
			token, _ := login()
			r.served(token, "ci/prod")
			r.core.HandOverReaders(t.Context())
			r.by(token).op(engine.Write, "auth/token/revoke-self", "")
		}
		for range 110 {
			run()
		}
		if got := r.readers("secret/data/ci/prod"); len(got) != 1 {
			t.Fatalf("one job is listed as %d readers", len(got))
		}
		r.op(engine.Write, "sys/rotation/policies/ci", `{"path": "secret/ci/*", "max_age": "900d", "grace": "30d", "rotator": "generate"}`)
		r.op(engine.Write, "sys/rotation/rotate/secret/ci/prod", "")
		r.awaitStep("ci/prod", "grace")
		run()
		r.later(2 * time.Minute)
		r.awaitStep("ci/prod", "")
	})
}
