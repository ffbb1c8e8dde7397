package core_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func labelled(path, environment string) *conclavev1.PutRequest {
	in := scenario.Put(path, "value of "+path)
	if environment != "" {
		in.Metadata = &conclavev1.Metadata{Environment: &environment, Owner: proto.String("owner-" + environment)}
	}
	return in
}

// pinned is a stage with secrets of several environments, and a caller who may do everything
// everywhere, but of secrets only with those of dev.
func pinned(t *testing.T) (s, dev *scenario.Stage) {
	s = scenario.New(t).Unseal()
	for path, environment := range map[string]string{"app/dev": "dev", "app/prod": "prod", "app/none": ""} {
		s.Must(engine.Write, "secret/data/"+path, labelled(path, environment))
	}
	s.Policy("dev", `environment = "dev"
path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"] }`)
	return s, s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"dev"}}).Token)
}

// Every route of the engine is tried, so that a new one cannot be forgotten.
func TestPinHoldsOnEveryRoute(t *testing.T) {
	t.Parallel()
	s, dev := pinned(t)
	for _, r := range kv.Engine().Routes {
		for _, name := range []string{"app/prod", "app/none"} {
			if r.Verb.Lists() {
				name = "app"
			}
			path := "secret/" + strings.Replace(r.Pattern, "*", name, 1)
			for _, in := range []proto.Message{r.Input(), new(conclavev1.CallRequest)} {
				out, err := dev.Do(dev.Request(r.Verb, path, in))
				switch {
				case r.Verb.Lists() && err == nil:
					mustShowOnlyDev(t, path, out)
				case !fault.Is(err, fault.Denied):
					t.Errorf("%s %s with %T: %v, %v", r.Verb, path, in, out, err)
				}
			}
		}
	}
	if value, err := s.Get("app/prod"); value != "value of app/prod" {
		t.Error(value, err)
	}
}

// Lists show all names, and metadata of dev alone.
func mustShowOnlyDev(t *testing.T, path string, out proto.Message) {
	t.Helper()
	text, err := engine.Encode(out)
	if err != nil || strings.Contains(string(text), "owner-prod") || !strings.Contains(string(text), "prod") {
		t.Errorf("%s: %s, %v", path, text, err)
	}
	list, _ := out.(*conclavev1.ListResponse)
	for _, e := range list.GetEntries() {
		if known := e.Metadata.GetOwner() != "" && e.CurrentVersion != 0; known != (e.Name == "dev") {
			t.Errorf("%s: %v", path, e)
		}
	}
}

// Nobody moves a secret into their reach, or out of it.
func TestPinHoldsForWhatAWriteMakes(t *testing.T) {
	t.Parallel()
	_, dev := pinned(t)
	label := func(path, environment string) *conclavev1.WriteMetadataRequest {
		return &conclavev1.WriteMetadataRequest{Path: path, Metadata: &conclavev1.Metadata{Environment: &environment}}
	}
	for _, try := range []struct {
		path string
		in   proto.Message
		may  bool
	}{
		{"data/new/dev", labelled("new/dev", "dev"), true},
		{"data/new/prod", labelled("new/prod", "prod"), false},
		{"data/new/none", labelled("new/none", ""), false},
		{"metadata/new/named", label("new/named", "dev"), true},
		{"metadata/new/empty", &conclavev1.WriteMetadataRequest{}, false},
		{"data/app/dev", scenario.Put("app/dev", "next"), true},
		{"data/app/dev", labelled("app/dev", "prod"), false},
		{"metadata/app/dev", label("app/dev", "prod"), false},
		{"metadata/app/dev", label("app/dev", ""), false},
		{"metadata/app/dev", &conclavev1.WriteMetadataRequest{Metadata: &conclavev1.Metadata{Owner: proto.String("me")}}, true},
		{"metadata/app/prod", label("app/prod", "dev"), false},
		{"metadata/app/none", label("app/none", "dev"), false},
		{"data/app/prod", labelled("app/prod", "dev"), false},
		{"metadata/app/dev", &conclavev1.CallRequest{Input: []byte(`{"environment": "prod"}`)}, false},
	} {
		if _, err := dev.Do(dev.Request(engine.Write, "secret/"+try.path, try.in)); (err == nil) != try.may || err != nil && !fault.Is(err, fault.Denied) {
			t.Errorf("%s %v: %v", try.path, try.in, err)
		}
	}
	// Whichever route takes metadata, its label counts.
	for _, r := range kv.Engine().Routes {
		in := r.Input()
		metadata := in.ProtoReflect().Descriptor().Fields().ByName("metadata")
		if metadata == nil || metadata.Message().Fields().ByName("environment") == nil || !r.Verb.Changes() {
			continue
		}
		in.ProtoReflect().Set(metadata, protoreflect.ValueOfMessage(label("", "prod").Metadata.ProtoReflect()))
		if _, err := dev.Do(dev.Request(r.Verb, "secret/"+strings.Replace(r.Pattern, "*", "app/dev", 1), in)); !fault.Is(err, fault.Denied) {
			t.Errorf("%s %s: %v", r.Verb, r.Pattern, err)
		}
	}
	both := dev.Request(engine.Write, "secret/data/app/dev", scenario.Put("app/dev", "batch"))
	both.Ops = append(both.Ops, core.Op{Verb: engine.Write, Path: "secret/data/app/prod", Input: scenario.Put("app/prod", "batch")})
	if _, err := dev.Do(both); !fault.Is(err, fault.Denied) {
		t.Error(err)
	}
	if value, err := dev.Get("app/dev"); value != "next" {
		t.Errorf("%q, %v: a write that was refused has left something", value, err)
	}
}

// What is no secret has no environment, and a secret that is not there has none to hide.
func TestPinHasNoSayElsewhere(t *testing.T) {
	t.Parallel()
	s, dev := pinned(t)
	dev.ExpectTokens(true, dev.Bearer)
	dev.Must(engine.Write, "cubbyhole/x", &conclavev1.CallRequest{Input: []byte(`{"a": "b"}`)})
	dev.Must(engine.Read, "cubbyhole/x", &conclavev1.CallRequest{})
	dev.Must(engine.List, "sys/policies/acl", &conclavev1.ListPoliciesRequest{})
	if _, err := dev.Get("app/missing"); !fault.Is(err, fault.NotFound) {
		t.Error(err)
	}
	// A patch was refused as if it made the secret.
	patch := &conclavev1.CallRequest{Input: []byte(`{"custom_metadata": {"a": "b"}}`)}
	if _, err := dev.Do(dev.Request(engine.Patch, "secret/metadata/app/missing", patch)); !fault.Is(err, fault.NotFound) {
		t.Error(err)
	}
	// In a namespace the policies of who comes from outside count as well.
	s.Must(engine.Write, "sys/namespaces/team", new(conclavev1.CreateNamespaceRequest))
	inside, visitor := *s, *dev
	inside.Namespace, visitor.Namespace = "team", "team"
	inside.Must(engine.Write, "sys/mounts/kv", &conclavev1.EnableMountRequest{Mount: &conclavev1.Mount{Path: "kv", Type: "kv"}})
	inside.Must(engine.Write, "kv/data/prod", labelled("prod", "prod"))
	if _, err := visitor.Do(visitor.Request(engine.Read, "kv/data/prod", new(conclavev1.GetRequest))); !fault.Is(err, fault.Denied) {
		t.Error(err)
	}
	for path, allowed := range map[string]bool{"secret/data/app/dev": true, "secret/data/app/prod": false, "secret/data/new": true, "team/kv/data/prod": false} {
		out := dev.Must(engine.Read, "sys/policies/why-self", &conclavev1.WhyRequest{Capability: "read", Path: path}).(*conclavev1.WhyResponse)
		if out.Allowed != allowed || !strings.Contains(out.Explanation, "in the environment dev") || strings.Contains(out.Explanation, "environment prod") {
			t.Errorf("%s: %v", path, out)
		}
	}
	if log := s.AuditText(); !strings.Contains(log, `allows read only for secrets in the environment dev`) {
		t.Error("the reason is not on record")
	}
}

func TestPinnedWatch(t *testing.T) {
	t.Parallel()
	s, dev := pinned(t)
	single := &core.Watch{Request: dev.Request(engine.Read, "secret/metadata/app/prod", new(conclavev1.WatchRequest))}
	if err := s.Core.Watch(t.Context(), single, func(*core.Change) error { return nil }); !fault.Is(err, fault.Denied) {
		t.Error(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	folder := &core.Watch{
		Request: dev.Request(engine.List, "secret/metadata/app", new(conclavev1.WatchRequest)), Prefix: true,
		Read: func(path string) core.Op {
			return core.Op{Verb: engine.Read, Path: "secret/data/" + path, Input: new(conclavev1.GetRequest)}
		},
	}
	err := s.Core.Watch(ctx, folder, func(c *core.Change) error {
		switch c.Path {
		case "":
			for _, path := range []string{"app/prod", "app/none", "app/dev"} {
				s.Must(engine.Write, "secret/data/"+path, scenario.Put(path, "next"))
			}
		case "app/dev":
			cancel()
		default:
			t.Errorf("told of %+v", c)
		}
		return nil
	})
	if err != nil || ctx.Err() != context.Canceled {
		t.Error(err, ctx.Err())
	}
}

// A caller of dev labeled a new secret of a production app as dev, and read what was stored later.
func TestPinCannotLabelAnotherEnvironmentsDirectory(t *testing.T) {
	t.Parallel()
	s, dev := pinned(t)
	const early, mail = "shop/cart/prod/early", "shop/cart/prod/mail"
	dev.Must(engine.Write, "secret/data/"+early, labelled(early, "dev"))
	s.Op(engine.Write, "sys/apps/shop/cart/prod", `{"identity": "cert"}`)
	in := labelled(mail, "dev")
	for route, in := range map[string]proto.Message{
		"data/": in, "metadata/": &conclavev1.WriteMetadataRequest{Metadata: in.Metadata}, "history/": &conclavev1.HistoryRequest{Metadata: in.Metadata},
	} {
		if _, err := dev.Do(dev.Request(engine.Write, "secret/"+route+mail, in)); !fault.Is(err, fault.Denied) {
			t.Errorf("%s: %v", route, err)
		}
	}
	s.Must(engine.Write, "secret/data/"+mail, in)
	dev.Must(engine.Write, "secret/data/"+mail, in)
	if out := s.Must(engine.Write, "secret/data/"+early, labelled(early, "")).(*conclavev1.PutResponse); !strings.Contains(out.GetWarning(), `"dev" can read it`) {
		t.Errorf("a value under an earlier label: %v", out)
	}
}
