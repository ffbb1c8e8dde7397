package core_test

import (
	"bytes"
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/approval/required"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/kv"
	"github.com/conclave-secrets/conclave/engine/kv1"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestJobsThatOpenValuesAreListed(t *testing.T) {
	t.Parallel()
	for name, c := range jobCases(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			coretest.InVirtualTime(t, func(t *testing.T) {
				r := c.setUp(t)
				opened := r.WatchCanary()
				stop := r.RunJobs(name)
				<-time.After(90 * time.Second)
				stop()
				if opened.Load() && !isExempt(name) {
					t.Errorf("the job opens secret values: decide with guard.Value, or add it to an exemption in core/iam/guard")
				}
				if !opened.Load() && name == "rotation-steps" {
					t.Error("the test does not notice that a rotation opens the secret")
				}
			})
		})
	}
}

// isExempt includes the sync, which decides for each value, and the jobs that copy the encrypted
// state.
func isExempt(job string) bool {
	return slices.Contains([]string{"sync", "backup", "replication"}, job) ||
		slices.ContainsFunc(guard.Exemptions, func(e *guard.Exemption) bool { return slices.Contains(e.Jobs, job) })
}

// canaries is a cluster with the canary in each kind of store, and a caller who may do everything.
type canaries struct {
	*scenario.Stage
	opened *atomic.Bool
}

var canaryPaths = []string{"secret/data/ci/prod", "kv-v1/ci/prod", "cubbyhole/ci/prod"}

func plantCanaries(t *testing.T) *canaries {
	s := scenario.NewIncident(t).Stage
	s = s.By(s.Init.RootToken)
	s.Op(engine.Write, "sys/mounts/kv-v1", `{"type": "kv-v1"}`)
	for _, path := range canaryPaths[1:] {
		s.Must(engine.Write, path, &conclavev1.CallRequest{Input: []byte("{" + scenario.Canary + "}")})
	}
	return &canaries{s, s.WatchCanary()}
}

// try sends a request, and reports whether the node decrypted the canary and whether it returned
// it.
func (c *canaries) try(verb engine.Verb, path string, in proto.Message) (opened, returned bool) {
	ctx, cancel := context.WithTimeout(c.Context(), time.Minute)
	defer cancel()
	c.opened.Store(false)
	results, _, err := c.Core.Do(ctx, c.Request(verb, path, in))
	var out []byte
	if err != nil {
		out = []byte(err.Error())
	} else {
		out, _ = proto.Marshal(results[0].Output)
	}
	return c.opened.Load(), bytes.Contains(out, []byte(scenario.Canary))
}

// intact reports whether every canary can still be read.
func (c *canaries) intact() bool {
	return !slices.ContainsFunc(canaryPaths, func(path string) bool {
		_, returned := c.try(engine.Read, path, new(conclavev1.CallRequest))
		return !returned
	})
}

// pathField matches the fields that can name a secret. Addresses and directories stay empty.
var pathField = regexp.MustCompile(`^(.*_)?(paths?|secrets?|prefix|prefixes|names?|from|source)$`)

// naming returns the input of a route with a path in every field that can take one.
func naming(r *engine.Route, path string) proto.Message {
	in := r.Input()
	m := in.ProtoReflect()
	for i := range m.Descriptor().Fields().Len() {
		switch f := m.Descriptor().Fields().Get(i); {
		case f.Kind() != protoreflect.StringKind || !pathField.MatchString(string(f.Name())):
		case f.IsList():
			m.Mutable(f).List().Append(protoreflect.ValueOfString(path))
		default:
			m.Set(f, protoreflect.ValueOfString(path))
		}
	}
	return in
}

// Every built-in route and every KV route is aimed at a secret, by its path and by its input.
func TestRoutesThatOpenValuesAreListed(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		c, seen := plantCanaries(t), map[string]bool{}
		mounts := maps.Collect(c.Core.BuiltIn())
		mounts["kv"], mounts["kv-v1"] = new(kv.Engine()), new(kv1.Engine())
		for _, mount := range slices.Sorted(maps.Keys(mounts)) {
			at := strings.TrimSuffix(mount, "/") + "/"
			if mount == "kv" {
				at = "secret/"
			}
			for _, r := range mounts[mount].Routes {
				name := coretest.RouteName(mount, &r)
				for _, secret := range []string{"ci/prod", "secret/ci/prod", "secret/data/ci/prod", "secret", "ci"} {
					for _, in := range []proto.Message{r.Input(), naming(&r, secret)} {
						before := c.Node.Index()
						opened, returned := c.try(r.Verb, at+coretest.Fill(r.Pattern, secret), in)
						if problem := undeclared(&r, opened, returned); problem != "" {
							t.Errorf("%q %s", name, problem)
						}
						seen[name] = seen[name] || opened
						if c.Node.Index() != before && !c.intact() {
							c = plantCanaries(t)
						}
					}
				}
			}
		}
		for _, name := range []string{"read kv/data/*", "read kv-v1/*", "read cubbyhole/*", "read sys/rotation/why/*"} {
			if !seen[name] {
				t.Errorf("the test does not notice that %q opens a secret", name)
			}
		}
	})
}

func undeclared(r *engine.Route, opened, returned bool) string {
	switch {
	case returned && !r.Impact.Action.Has(impact.Reveal):
		return "returns a secret value, but does not declare impact.Reveal"
	case opened && r.Impact.Action == impact.None:
		return "opens secret values, but declares impact.None"
	}
	return ""
}

// plant adds a route below sys/.
func (c *canaries) plant(r engine.Route) {
	sys := c.Services.Mounts.BuiltIn["sys"].Engine
	sys.Routes = append(sys.Routes, r)
}

func TestUndeclaredDisclosureIsFound(t *testing.T) {
	t.Parallel()
	c := plantCanaries(t)
	r := engine.Handle(engine.Read, "planted/*", "", func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Json, error) {
		tx := state.Whole(call.Tx)
		m, name := c.Services.Mounts.Of(tx.View, call.Path)
		stored, _, err := tx.Get(m.Prefix + name)
		return &conclavev1.Json{Object: stored.Value}, err
	}).Affecting(impact.Describe)
	c.plant(r)
	if opened, returned := c.try(r.Verb, "sys/planted/secret/ci/prod", r.Input()); undeclared(&r, opened, returned) == "" {
		t.Error("the canary test does not notice a route that returns a value")
	}
}

func TestUndeclaredWritesFail(t *testing.T) {
	t.Parallel()
	c := plantCanaries(t)
	c.NewNamespace("team")
	c.ExpectUndeclared()
	root, _ := c.Services.Host.View()
	m, _ := c.Services.Mounts.Of(root, "secret")
	var record string
	route := func(pattern string) engine.Route {
		return engine.Handle(engine.Write, pattern, "", func(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
			state.Whole(call.Tx).Delete(record)
			return in, nil
		})
	}
	c.plant(route("nothing").Affecting(impact.None))
	c.plant(route("describes").Affecting(impact.Describe, "secret/ci/prod"))
	c.plant(route("another").Affecting(impact.Destroy, "secret/ci/dev"))
	c.plant(route("declared").Affecting(impact.Destroy, "secret/ci/prod"))
	key := m.Prefix + "ci/prod"
	for _, record = range []string{mount.TablePath, state.NamespacesPrefix + "team", state.RotationsPrefix + key, state.CompromisedPrefix + key, required.Prefix + key, key} {
		before := c.Node.Index()
		for _, path := range []string{"sys/nothing", "sys/describes", "sys/another"} {
			c.Rejects(engine.Write, path, "{}", guard.Undeclared)
		}
		_, err := domain.Change(t.Context(), c.Services.Host, func(tx *state.Tx) error { tx.Delete(record); return nil })
		if !fault.Is(err, fault.Internal) || c.Node.Index() != before {
			t.Errorf("%s was written without a decision: %v", record, err)
		}
	}
	if c.Op(engine.Write, "sys/declared", "{}"); c.intact() {
		t.Error("the declared write did nothing")
	}
}

func TestUndeclaredRouteCannotBeRegistered(t *testing.T) {
	t.Parallel()
	r := engine.Handle(engine.Read, "keys/{name}", "", func(_ context.Context, _ *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
		return in, nil
	})
	for name, r := range map[string]engine.Route{
		"nothing": r, "no action": r.WithAccess(impact.Grants), "no egress": r.Affecting(impact.Reveal), "wrong parameter": r.Affecting(impact.Use, "keys/{id}"),
	} {
		t.Run(name, func(t *testing.T) {
			defer func() {
				if recover() == nil {
					t.Error("the route was registered")
				}
			}()
			mount.NewRouter([]engine.Engine{{Type: "x", Routes: []engine.Route{r}}}, nil).Register(nil)
		})
	}
}
