package core_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/engine/ssh"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// allowedExcept returns a caller who may do everything, but has only one capability on a path.
func allowedExcept(s *coretest.Stage, path, capability string) *coretest.Stage {
	s.Policy("most", fmt.Sprintf(`path "*" { capabilities = ["create", "read", "update", "delete", "list", "scan", "sudo"] }
path %q { capabilities = [%q] }`, path, capability))
	return s.WithToken(s.Must(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{Policies: []string{"most"}}).(*conclavev1.LoginResponse).Token)
}

// Lists were authorized by their own path alone, which a policy from Vault does not name.
func TestListsObeyRulesForMetadata(t *testing.T) {
	t.Parallel()
	s := coretest.New(t, coretest.Options{}).Unseal()
	for name, text := range map[string]string{"hr/pay": "hidden", "open": "public"} {
		in := labelled(name, text+"-label")
		in.Metadata.CustomMetadata = &conclavev1.CustomMetadata{Fields: map[string]string{"note": text + "-note"}}
		s.Must(engine.Write, "secret/data/"+name, in)
	}
	for _, c := range []struct{ path, capability, hides string }{{"hr/*", "deny", "hidden"}, {"hr/pay", "deny", "hidden"}, {"hr/*", "list", "hidden-note"}} {
		caller, closed := allowedExcept(s, "secret/metadata/"+c.path, c.capability), c.path+c.capability == "hr/*deny"
		for _, r := range kv.Engine().Routes {
			for _, directory := range []string{"", "hr"} {
				if !r.Verb.Lists() {
					continue
				}
				path := "secret/" + r.Path(directory)
				in := r.Input()
				if list, ok := in.(*conclavev1.ListRequest); ok {
					list.Recursive = true
				}
				out, err := caller.Do(caller.Request(r.Verb, path, in))
				text, _ := proto.Marshal(out)
				shows := func(part string) bool { return strings.Contains(string(text), part) }
				switch {
				case shows(c.hides), closed && r.Verb == engine.List && shows("pay"), closed && directory != "" && !fault.Is(err, fault.Denied):
					t.Errorf("%v: %s %s shows too much: %v, %v", c, r.Verb, path, out, err)
				case directory == "" && (!shows("open") || r.Pattern != "metadata/*" && !shows("public")):
					t.Errorf("%v: %s %s shows too little: %v, %v", c, r.Verb, path, out, err)
				}
			}
		}
	}
}

func TestAddedPathsObeyTheirCounterparts(t *testing.T) {
	t.Parallel()
	s := coretest.New(t, coretest.Options{Engines: []engine.Engine{kv.Engine(), pki.Engine(), ssh.Engine()}}).Unseal()
	s.Write("sys/mounts/pki", `{"type": "pki"}`)
	s.Write("sys/mounts/ssh", `{"type": "ssh"}`)
	for denied, requests := range map[string]string{
		"secret/metadata/*":  "list:secret/search list:secret/detailed-metadata scan:secret/detailed-metadata",
		"ssh/config/ca":      "write:ssh/issuers/import write:ssh/issuers/import/a write:ssh/config/issuers write:ssh/issuer/a/revoke delete:ssh/issuer/a",
		"pki/issuer/a":       "write:pki/issuer/a/rotation delete:pki/issuer/a/rotation write:pki/issuer/a/rotation/retire",
		"sys/auth/*":         "read:sys/mounts/auth/a/tune write:sys/mounts/auth/a/b/tune read:sys/mounts/auth/token/tune",
		"pki/config/issuers": "write:pki/issuer/a/rotation/switch",
	} {
		caller := allowedExcept(s, denied, "deny")
		for request := range strings.FieldsSeq(requests) {
			verb, path, _ := strings.Cut(request, ":")
			if _, err := caller.Try(engine.Verb(verb), path, "{}"); !fault.Is(err, fault.Denied) {
				t.Errorf("%s with a deny for %s: %v", request, denied, err)
			}
		}
	}
}

// A policy of 0.4.0 that denies everything but some added paths denies their counterparts too.
func TestAddedPathsCanBeExceptionsToADeny(t *testing.T) {
	t.Parallel()
	s := coretest.New(t, coretest.Options{Engines: []engine.Engine{kv.Engine(), ssh.Engine()}}).Unseal()
	s.Write("sys/mounts/ssh", `{"type": "ssh"}`)
	s.Must(engine.Write, "secret/data/app/db", labelled("app/db", "public"))
	s.Must(engine.Write, "secret/data/hr/pay", labelled("hr/pay", "hidden"))
	s.Policy("few", `path "*" { capabilities = ["deny"] }
path "secret/metadata/hr/*" { capabilities = ["deny"] }
path "secret/search/*" { capabilities = ["list"] }
path "secret/detailed-metadata/*" { capabilities = ["scan"] }
path "secret/history/*" { capabilities = ["create"] }
path "ssh/issuers/import" { capabilities = ["update"] }`)
	caller := s.WithToken(s.Must(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{Policies: []string{"few"}}).(*conclavev1.LoginResponse).Token)
	caller.Write("ssh/issuers/import", `{"key_type": "ed25519"}`)
	for verb, path := range map[engine.Verb]string{engine.List: "secret/search", engine.Scan: "secret/detailed-metadata"} {
		if out, err := caller.Try(verb, path, "{}"); !strings.Contains(fmt.Sprint(out), "public") || strings.Contains(fmt.Sprint(out), "hidden") {
			t.Errorf("%s: %v, %v", path, out, err)
		}
	}
	if _, err := caller.Try(engine.Write, "secret/history/new", "{}"); !fault.Is(err, fault.Denied) {
		t.Errorf("history, which 0.4.0 denied: %v", err)
	}
}

// Environments were looked up only if the rule for the request's own path was pinned.
func TestAddedPathsObeyAPinnedCounterpart(t *testing.T) {
	t.Parallel()
	s, _ := pinned(t)
	s.Policy("wide", `path "secret/*" { capabilities = ["create", "read", "update", "list"] }`)
	s.Policy("narrow", `environment = "dev"
path "secret/data/*" { capabilities = ["create", "update"] }
path "secret/metadata/*" { capabilities = ["read", "list"] }`)
	caller := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"wide", "narrow"}}).Token)
	for _, name := range []string{"dev", "prod", "none", "missing"} {
		if _, err := caller.Try(engine.Write, "secret/history/app/"+name, "{}"); fault.Is(err, fault.Denied) == (name == "dev") {
			t.Errorf("history of %s: %v", name, err)
		}
	}
	for _, path := range []string{"secret/search/app", "secret/detailed-metadata/app"} {
		if out, err := caller.Try(engine.List, path, "{}"); !strings.Contains(fmt.Sprint(out), "owner-dev") || strings.Contains(fmt.Sprint(out), "owner-prod") {
			t.Errorf("%s: %v, %v", path, out, err)
		}
	}
}

// The list of policy texts and directory watches were authorized by their own path alone.
func TestPolicyTextsAndWatchesObeyDenies(t *testing.T) {
	t.Parallel()
	s := coretest.New(t, coretest.Options{}).Unseal()
	s.Policy("hr", `path "hidden" { capabilities = ["read"] }`)
	texts := fmt.Sprint(allowedExcept(s, "sys/policies/acl/hr", "deny").JSON(engine.List, "sys/policies/detailed/acl", "{}"))
	if strings.Contains(texts, "hidden") || !strings.Contains(texts, "cubbyhole") {
		t.Errorf("policy texts: %s", texts)
	}

	for denied, want := range map[string]string{"secret/+/hr/*": "open", "secret/metadata/hr/*": "hr/pay"} {
		watch := &core.Watch{Request: allowedExcept(s, denied, "deny").Request(engine.List, "secret/metadata", new(conclavev1.WatchRequest)), Prefix: true}
		err := s.Core.Watch(t.Context(), watch, func(c *core.Change) error {
			if c.Path != "" {
				return fmt.Errorf("saw %s", c.Path)
			}
			s.Write("secret/data/hr/pay", `{"data": {"a": "b"}}`)
			s.Write("secret/data/open", `{"data": {"a": "b"}}`)
			return nil
		})
		if fmt.Sprint(err) != "saw "+want {
			t.Errorf("a watch with a deny for %s: %v", denied, err)
		}
	}
}
