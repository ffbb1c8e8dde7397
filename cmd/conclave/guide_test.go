//go:build linux

package main

import (
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testguide"
)

// The company of docs/access/policy-examples.md gets its answers from a cluster as the guide prints
// them.
func TestGuideOfPolicies(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Connect(t, clienttest.Start(t, 1).Config)
	write := func(path string, input any) {
		t.Helper()
		if _, err := cluster.Call(t.Context(), "write", path, input); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
	}
	company := testguide.Read(t)
	for name, text := range company.Policies {
		write("sys/policies/acl/"+name, map[string]string{"policy": text})
	}
	for name, who := range company.People {
		write("identity/entity/name/"+name, map[string]any{"policies": who.Policies, "metadata": who.Metadata})
	}
	for _, asked := range company.Questions {
		r, err := cluster.Auth().Why(t.Context(), &conclavev1.WhyRequest{EntityId: asked.Who, Capability: asked.Capability, Path: asked.Path})
		if err != nil {
			t.Fatal(err)
		}
		if first, _, _ := strings.Cut(whyText(r).String(), "\n"); first != asked.Answer {
			t.Errorf("%s, %s %s: the guide says\n%s\nand the command prints\n%s", asked.Who, asked.Capability, asked.Path, asked.Answer, first)
		}
	}
}
