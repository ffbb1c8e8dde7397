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
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv"
	"github.com/conclave-secrets/conclave/engine/kv1"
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
				if opened.Load() && !coretest.IsListed("job "+name) {
					t.Errorf("the job opens secret values: %s", coretest.ListIt)
				}
				if !opened.Load() && name == "rotation-steps" {
					t.Error("the test does not notice that a rotation opens the secret")
				}
			})
		})
	}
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

// Every built-in route and every KV route is aimed at a secret, by its path and by its input. The
// server's tests cover the other engines by requiring an entry for each of their routes.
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
						switch {
						case returned && !coretest.IsEgress(name):
							t.Errorf("%q returns a secret value: add it to Egresses in core/coretest/egress.go", name)
						case opened && !seen[name] && !coretest.IsListed(name):
							t.Errorf("%q opens secret values: %s", name, coretest.ListIt)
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
