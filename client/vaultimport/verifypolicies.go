package vaultimport

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/policy"
)

func (v verifier) comparePolicies(ctx context.Context) error {
	return v.all(ctx, "sys/policies/acl", atOnce, func(ctx context.Context, name string) error {
		if slices.Contains(serverPolicies, name) {
			return nil
		}
		return v.failed("sys/policies/acl/"+name, v.comparePolicy(ctx, name))
	})
}

// comparePolicy lets each server evaluate its own policy, at the paths that either text names.
func (v verifier) comparePolicy(ctx context.Context, name string) error {
	path := "sys/policies/acl/" + name
	var theirs, ours struct{ Policy string }
	there, here, err := v.both(ctx, path)
	if err != nil || json.Unmarshal(there, &theirs) != nil {
		return err
	}
	switch {
	case json.Unmarshal(here, &ours) != nil:
		v.left(path, missingHere)
		return nil
	case name == "default" && isUsualDefault(theirs.Policy):
		v.remark(path, "the source has the built-in policy, and the cluster has its own")
		return nil
	}
	paths, complete := probePaths(name, theirs.Policy, ours.Policy)
	if !complete {
		v.remark(path, "rules with templates, and rules that Conclave cannot parse, are not compared")
	}
	difference, err := v.compareCapabilities(ctx, name, paths)
	if err == nil && len(paths) > 0 {
		v.result("policies", path, difference == "", difference)
	}
	return needing(err, "update and sudo on auth/token/create, and update on sys/capabilities")
}

// probePaths returns paths at and below each rule.
func probePaths(name string, texts ...string) (paths []string, complete bool) {
	complete = true
	for _, text := range texts {
		p, err := policy.Parse(name, []byte(text))
		if err != nil {
			complete = false
			continue
		}
		for _, r := range p.Rules {
			if strings.Contains(r.Path, "{{") {
				complete = false
				continue
			}
			at := strings.NewReplacer("+", "x", "*", "x").Replace(strings.TrimPrefix(r.Path, "/"))
			paths = append(paths, at, strings.TrimSuffix(at, "/")+"/x")
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths), complete
}

// compareCapabilities describes the first difference, or returns "".
func (v verifier) compareCapabilities(ctx context.Context, name string, paths []string) (string, error) {
	request := map[string]any{"policies": []string{name}, "type": "batch", "ttl": "1m", "no_parent": true, "no_default_policy": name != "default"}
	theirToken, err := v.from.request(ctx, "auth/token/create", "", request)
	if err != nil {
		return "", err
	}
	ourToken, err := v.to.Call(ctx, "write", "auth/token/create", request)
	if err != nil {
		return "", err
	}
	for some := range slices.Chunk(paths, 32) {
		theirs, err := v.from.request(ctx, "sys/capabilities", "", map[string]any{"token": theirToken.Auth.Token, "paths": some})
		if err != nil {
			return "", err
		}
		ours, err := v.to.Call(ctx, "write", "sys/capabilities", map[string]any{"token": json.RawMessage(fieldOf(ourToken, "client_token")), "paths": some})
		if err != nil {
			return "", err
		}
		for _, path := range some {
			a, b := capabilitiesAt(theirs.Data, path), capabilitiesAt(ours, path)
			if equal, err := v.equivalent(ctx, theirToken.Auth.Token, path, a, b); !equal {
				return fmt.Sprintf("at %s, it has %s at the source and %s here", path, a, b), err
			}
		}
	}
	return "", nil
}

// otherPaths maps the second name of an endpoint to its main name. Conclave also reports the main
// name's capabilities at the second one.
var otherPaths = map[string]string{
	"auth/token/lookup": "auth/token/lookup-self", "sys/policy": "sys/policies/acl", "sys/mounts/auth": "sys/auth",
	"sys/renew": "sys/leases/renew", "sys/revoke": "sys/leases/revoke",
	"sys/revoke-prefix": "sys/leases/revoke-prefix", "sys/revoke-force": "sys/leases/revoke-force",
}

// equivalent accepts additional capabilities that the source grants under the endpoint's main name.
func (v verifier) equivalent(ctx context.Context, token, path string, theirs, ours []string) (bool, error) {
	if len(theirs) == 0 || slices.Equal(theirs, ours) {
		return len(theirs) > 0, nil
	}
	within := func(some, all []string) bool {
		return !slices.ContainsFunc(some, func(c string) bool { return c != "deny" && !slices.Contains(all, c) })
	}
	for second, main := range otherPaths {
		if strings.HasPrefix(path+"/", second+"/") && within(theirs, ours) {
			main += path[len(second):]
			there, err := v.from.request(ctx, "sys/capabilities", "", map[string]any{"token": token, "paths": []string{main}})
			return err == nil && within(ours, slices.Concat(theirs, capabilitiesAt(there.Data, main))), err
		}
	}
	return false, nil
}

func capabilitiesAt(response json.RawMessage, path string) []string {
	var names []string
	_ = json.Unmarshal([]byte(fieldOf(response, path)), &names) // then it has none, not even deny
	slices.Sort(names)
	return names
}
