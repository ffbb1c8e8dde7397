package core_test

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// mark stands in whatever a tenant has.
const mark = "belongs-to-a"

// TestIdsOfOneNamespaceAreWorthNothingInAnother gives all that names something in one namespace to
// every route of core, and of an auth method, in another. The caller may do everything there.
// Nothing of the first may show or change.
func TestIdsOfOneNamespaceAreWorthNothingInAnother(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	s := scenario.New(t).Unseal()
	ids := map[string]string{"namespace": s.Op(engine.Write, "sys/namespaces/a", "").Text("id")}
	s.Op(engine.Write, "sys/namespaces/b", "")
	a, b := *s, *s
	a.Namespace, b.Namespace = "a", "b"
	for _, n := range []*scenario.Stage{&a, &b} {
		n.Op(engine.Write, "sys/auth/approle", `{"type":"approle"}`)
		n.Op(engine.Write, "auth/approle/role/app", `{"token_policies":"p"}`)
	}
	ids["method"] = a.MethodAccessor("approle")
	ids["role"] = a.Op(engine.Read, "auth/approle/role/app/role-id", "").Text("role_id")
	made := a.Op(engine.Write, "auth/approle/role/app/secret-id", `{"metadata":"{\"k\":\"`+mark+`\"}"}`)
	ids["secret id"], ids["its accessor"] = made.Text("secret_id"), made.Text("secret_id_accessor")
	ids["entity"] = a.Op(engine.Write, "identity/entity", `{"name":"`+mark+`","policies":"`+mark+`"}`).Text("id")
	ids["group"] = a.Op(engine.Write, "identity/group", `{"name":"`+mark+`-group","member_entity_ids":"`+ids["entity"]+`"}`).Text("id")
	ids["alias"] = a.Op(engine.Write, "identity/entity-alias",
		`{"name":"`+mark+`","canonical_id":"`+ids["entity"]+`","mount_accessor":"`+ids["method"]+`"}`).Text("id")
	token := a.Op(engine.Write, "auth/token/create", `{"display_name":"`+mark+`","policies":"`+mark+`","no_parent":true}`)
	ids["token"], ids["accessor"] = token.Text("token"), token.Text("accessor")
	wrapped := a.Request(engine.Read, "identity/entity/id/"+ids["entity"], nil)
	wrapped.Ops[0].Input, wrapped.WrapTTL = new(conclavev1.CallRequest), time.Minute
	info, err := a.Do(wrapped)
	if err != nil {
		t.Fatal(err)
	}
	ids["wrapping token"] = info.(interface{ GetToken() string }).GetToken()
	for what, id := range ids {
		if id == "" {
			t.Fatalf("there is no %s to try", what)
		}
	}

	before := a.Revisions(ids["namespace"])
	for _, told := range tryAll(&b, ids) {
		t.Errorf("%s tells of the other namespace", told)
	}
	if after := a.Revisions(ids["namespace"]); !maps.Equal(before, after) {
		t.Errorf("something has changed in the other namespace: %v", after)
	}
	// The same calls at home show that they would find something.
	if told := tryAll(&a, ids); len(told) < 20 {
		t.Errorf("only %d calls are answered at home: %v", len(told), told)
	}
}

// tryAll gives each id to every route, and returns the calls whose answers have the mark in them.
func tryAll(s *scenario.Stage, ids map[string]string) (told []string) {
	method := approle.Engine()
	engines := maps.Collect(s.Core.BuiltIn())
	engines["auth/approle"] = &method
	for _, mount := range slices.Sorted(maps.Keys(engines)) {
		for _, route := range engines[mount].Routes {
			if route.RootNamespace {
				continue
			}
			s.Op(engine.Write, "auth/approle/role/app", "") // a call before may have deleted it
			for what, id := range ids {
				for _, path := range paths(route.Pattern, id) {
					for _, in := range inputs(&route, id) {
						call := fmt.Sprintf("%s %s/%s with the %s", route.Verb, mount, route.Pattern, what)
						out, err := s.Do(s.Request(route.Verb, mount+"/"+path, in))
						if fault.Is(err, fault.Internal) {
							s.Fatalf("%s: %v", call, fault.Detail(err))
						}
						if text, _ := proto.Marshal(out); err == nil && bytes.Contains(text, []byte(mark)) {
							told = append(told, call)
						}
					}
				}
			}
		}
	}
	return told
}

// paths are those of a pattern with an id, and with a name that is in both namespaces.
func paths(pattern, id string) []string {
	if !strings.ContainsAny(pattern, "+*") {
		return []string{pattern}
	}
	fill := func(with string) string { return strings.NewReplacer("+", with, "*", with).Replace(pattern) }
	return []string{fill(id), fill("app")}
}

// inputs are an empty one, one with the id in each field for itself, and one with it in all.
func inputs(r *engine.Route, id string) []proto.Message {
	all, out := r.Input(), []proto.Message{r.Input()}
	fields := all.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if f.Kind() != protoreflect.StringKind || f.IsMap() || f.Name() == engine.Given {
			continue
		}
		one := r.Input()
		for _, m := range []protoreflect.Message{one.ProtoReflect(), all.ProtoReflect()} {
			if f.IsList() {
				m.Mutable(f).List().Append(protoreflect.ValueOfString(id))
			} else {
				m.Set(f, protoreflect.ValueOfString(id))
			}
		}
		out = append(out, one)
	}
	return append(out, all)
}
