package core_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/iam/awssession"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// keeps are the fields of core that hold something on a sealed node as well: what it is made of,
// and what is counted for quotas and for unauthenticated callers. The window of changes for a
// follower cluster has only what the disk has too.
var keeps = []string{"cfg", "domains", "inventory.domains", "features.Domains", "mounts.Kinds", "mounts.Engines", "mounts.Methods", "mounts.BuiltIn", "mounts.readOnly", "shapes", "quotas.meter", "quotas.pool", "anonymous", "Replication.changes", "AWSSessions.mounts"}

var domainPackage = regexp.MustCompile(`/(core|lifecycle|govern)/`)

type part struct {
	at uintptr
	is reflect.Type
}

// memory returns all maps and lists in a struct, and in what it points to of core's packages, by
// the names of their fields.
func memory(of reflect.Value, name string, found map[string]reflect.Value, seen map[part]bool) map[string]reflect.Value {
	this := part{of.UnsafeAddr(), of.Type()}
	if seen[this] {
		return found
	}
	seen[this] = true
	for i := range of.NumField() {
		f, at := of.Field(i), name+of.Type().Field(i).Name
		if name == "features." && f.Kind() == reflect.Interface {
			f = f.Elem()
		}
		switch {
		case slices.Contains(keeps, at):
		case strings.HasPrefix(f.Type().Name(), "Cache["):
			found[at+".entries"] = reflect.ValueOf(make([]struct{}, f.FieldByName("size").Int()))
		case f.Kind() == reflect.Struct:
			memory(f, at+".", found, seen)
		case f.Kind() == reflect.Pointer && !f.IsNil() && domainPackage.MatchString(f.Type().Elem().PkgPath()) && f.Elem().Kind() == reflect.Struct:
			memory(f.Elem(), at+".", found, seen)
		case f.Kind() == reflect.Map, f.Kind() == reflect.Slice:
			found[at] = f
		}
	}
	return found
}

func memoryOf(s *scenario.Stage) map[string]reflect.Value {
	return memory(reflect.ValueOf(s.Core).Elem(), "", map[string]reflect.Value{}, map[part]bool{})
}

// useCaches makes calls for which a node works out all that it keeps.
func useCaches(w *scenario.Workload, in *scenario.Stage) {
	pair := w.CA.SPIFFE("spiffe://a.example/app")
	in.Policy("desk", `path "secret/data/*" { capabilities = ["read"] } path "identity/*" { capabilities = ["update"] }`)
	token := in.Must(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{Policies: []string{"desk"}, NoParent: true}).(*conclavev1.LoginResponse).Token
	in.Op(engine.Write, "auth/token/lookup", `{"token": "`+token+`"}`)
	in.Op(engine.Write, "identity/entity", `{"name": "ann"}`)
	if _, err := in.As(token, engine.Write, "identity/entity/name/ann", `{"metadata": {"a": "b"}}`); err != nil {
		w.Fatal(err)
	}
	r := in.Request(engine.Read, "secret/data/k", new(conclavev1.GetRequest))
	r.Certificate, r.Token = pair.Certificate, ""
	_, _ = in.Do(r)
	in.MountPKI()
	w.Op(engine.Write, "sys/services/web/shop", `{}`)
	root, _ := state.From(w.Node.FSM.State())
	if _, err := w.Services.Readers.Notice(root, &access.Caller{Policies: []string{"app.web.shop.dev"}}, "instance", nil); err != nil {
		w.Fatal(err)
	}
	for _, search := range w.Services.Tokens.Domain().Tidy {
		search.Find(root, w.Node.Now())
	}
	w.Core.ParseMountTable()
	w.Core.AWSSessions.RememberLogin(awssession.LoginID{}, token)
}

// Policies, quotas and the holders of certificates stayed in the memory of a sealed node, because
// each cache had to be named where it is emptied. A new one fails here until that is done.
func TestCachesAreEmptyOnASealedNode(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t, pki.Engine())
	useCaches(w, w.Stage)
	if _, ok := memoryOf(w.Stage)["features.Callers.seen"]; !ok {
		t.Error("the test does not reach the feature that observes callers")
	}
	for name, f := range memoryOf(w.Stage) {
		if strings.HasSuffix(name, ".entries") && f.Len() == 0 {
			t.Errorf("%s is empty on an open node: let useCaches fill it", name)
		}
	}
	ended, end := context.WithCancel(t.Context())
	end()
	if err := w.Core.Run(ended); err != nil || !w.Core.Sealed() { // a node that ends seals itself
		t.Fatalf("sealed: %v, %v", w.Core.Sealed(), err)
	}
	for name, f := range memoryOf(w.Stage) {
		if f.Len() > 0 {
			t.Errorf("%s has %d entries on a sealed node", name, f.Len())
		}
	}
}

// What was worked out from a sealed namespace goes, and what belongs to others stays.
func TestCachesForgetASealedNamespace(t *testing.T) {
	t.Parallel()
	w := scenario.NewWorkload(t, pki.Engine())
	w.Run()
	team := w.NewNamespace("team")
	api := team.NewNamespace("api")
	ids := []string{}
	for _, s := range []*scenario.Stage{w.Stage, team} {
		path := map[string]string{"": "team", "team": "api"}[s.Namespace]
		ids = append(ids, s.Must(engine.Read, "sys/namespaces/"+path, new(conclavev1.NamespaceRequest)).(*conclavev1.Namespace).Id)
	}
	for _, s := range []*scenario.Stage{w.Stage, team, api} {
		useCaches(w, s)
	}
	if kept := w.Core.Kept(); !slices.Contains(kept, ids[0]) || !slices.Contains(kept, ids[1]) {
		t.Fatalf("nothing is kept of open namespaces: %q", kept)
	}
	w.NamespaceShares("team")
	w.SealNamespace("team")
	testwait.Eventually(t, func() error {
		if kept := w.Core.Kept(); !slices.Equal(kept, []string{""}) {
			return fmt.Errorf("something is kept of the namespaces %q, and only the root namespace is open", kept)
		}
		return nil
	})
}

// Calls that were under way when the node was sealed had no keys any more, which nobody expected.
func TestKeysLastAsLongAsTheirCalls(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	by := s.By(s.Token(new(conclavev1.CreateTokenRequest)).Token)
	ctx, end := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Core.Run(ctx) }()
	s.Node.OnView = func() {
		end()
		testwait.Eventually(t, func() error {
			if !s.Core.Sealed() {
				return errors.New("the node is open")
			}
			return nil
		})
		if _, err := by.Lookup(); !fault.Is(err, fault.Sealed) {
			t.Errorf("a call that begins now: %v", err)
		}
	}
	if _, err := by.Lookup(); err != nil {
		t.Errorf("a call that was under way: %.300s", fault.Detail(err))
	}
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
