//go:build linux

package web_test

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

// A read before the write would let several forms pass. Most of these reach a follower.
func TestOneOfConcurrentFormsSaves(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	race := func(address string, pairs ...string) (winner string) {
		var pages []*document
		for i := range 6 {
			pages = append(pages, w.visitor(w.console(i%3)).withToken(w.RootToken).get(address))
		}
		var all sync.WaitGroup
		for i, page := range pages {
			all.Go(func() {
				pages[i] = page.submit("Write", append([]string{"in_policies", fmt.Sprint(len(pairs), "p", i)}, pairs...)...)
			})
		}
		all.Wait()
		for i, page := range pages {
			if page.StatusCode == http.StatusOK {
				winner += fmt.Sprint(len(pairs), "p", i)
			} else {
				page.hasStatus(http.StatusConflict).shows("Nothing was saved")
			}
		}
		return winner
	}
	for _, kind := range []string{"entity", "group"} {
		path := "identity/" + kind + "/name/shop"
		creator := race(formAt("identity/"+kind), "in_name", "shop")
		w.expect(w.read(path)["policies"], []any{creator})
		editor := race(formAt(path))
		w.expect(w.read(path)["policies"], []any{editor})
	}
}

// A condition must not tell a caller what they cannot read, and must not be ignored.
func TestConditionsRevealNothing(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	const group = "identity/group/name/shop"
	w.write(group, fields{"metadata": fields{"a": "1"}})
	blind := w.addPerson("blind", allow(group, "update"))
	for _, c := range []struct {
		caller *client.Client
		in     *conclavev1.CallRequest
		want   error
	}{
		{blind, &conclavev1.CallRequest{Path: group, Expected: []byte(`{"metadata": {"a": "1"}}`)}, client.ErrDenied},
		{blind, &conclavev1.CallRequest{Path: group, Expected: []byte(`{"metadata": {"a": "2"}}`)}, client.ErrDenied},
		{blind, &conclavev1.CallRequest{Path: group, MustBeNew: true}, client.ErrDenied},
		{w.operator, &conclavev1.CallRequest{Path: group, MustBeNew: true}, client.ErrAlreadyExists},
		{w.operator, &conclavev1.CallRequest{Path: group, Expected: []byte(`[`)}, client.ErrInvalid},
		{w.operator, &conclavev1.CallRequest{Path: group + "2", Expected: []byte(`{}`)}, client.ErrCheckAndSet},
		{w.withToken(w.RootToken), &conclavev1.CallRequest{Path: "cubbyhole/x", Expected: []byte(`{"a": "1"}`)}, client.ErrInvalid},
		{w.operator, &conclavev1.CallRequest{Path: "sys/tools/random", MustBeNew: true}, client.ErrInvalid},
	} {
		c.in.Verb, c.in.Input = "write", []byte(`{}`)
		if _, err := c.caller.Generic().Call(t.Context(), c.in); !errors.Is(err, c.want) {
			t.Errorf("%v: got %v, want %v", c.in, err, c.want)
		}
	}
}

// An approved request runs later, so it must keep its condition.
func TestApprovedFormKeepsItsCondition(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	const role = "auth/token/roles/web"
	w.addPerson("bob", allow("unused", "read"))
	w.write("identity/group/name/approvers", fields{"member_entity_ids": []any{w.read("identity/entity/name/bob")["id"]}})
	w.addPerson("ann", `path "auth/token/roles/*" {
		capabilities  = ["create", "update"]
		control_group = { factor "lead" { identity {
			group_names = ["approvers"]
			approvals   = 1
		} } }
	}`)
	ann := w.signIn("ann")
	request := ann.get(formAt("auth/token/roles/{path}")).submit("Write", "at_path", "web", "in_path_suffix", "mine").
		submit("Request approval", "approval_reason", "release").Request.URL.String()
	w.write(role, fields{"path_suffix": "theirs"})
	w.signIn("bob").get(request).submit("Approve")
	ann.get(request).submit("Run once").shows("already exists")
	w.expect(w.read(role)["path_suffix"], "theirs")
}

// The second attempt failed its check-and-set against the first, and said that nothing was saved.
func TestSavingAgainAfterALostResponse(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	lead := w.withService()
	twice := func(page *document, want, button string, pairs ...string) {
		t.Helper()
		page.submit(button, pairs...).shows(want)
		page.submit(button, pairs...).hasStatus(http.StatusOK).shows(want)
	}
	entry, _ := w.local()
	local := w.visitor(entry)
	local.get(entry)
	for name, v := range map[string]*visitor{"node": w.asRoot(), "local": local} {
		at := "?path=secret/" + name
		twice(v.get("secrets/new"+at), "Saved version 1", "Create secret", "Name of the new field", "a", "Value of the new field", "1")
		twice(v.get("secrets/edit"+at), "Saved version 2", "Save", "Value of a", "2", "Name of the new field", "b", "Value of the new field", "1")
		twice(v.get("secrets/edit"+at), "Saved version 3", "Save", "Name of a", "c", "Type of b", "JSON", "Value of b", `{"x": 1}`)
		w.expect(w.secret(name), fields{"b": fields{"x": 1.0}, "c": "2"})
		twice(v.get("secrets/rollback"+at+"&version=1"), "Saved version 4", "Roll back")
		twice(v.get("secrets/import"+at+"-env"), "Saved version 1", "Import", "file", "A=1")
		twice(v.get("access/policy"), "Saved the policy", "Save", "name", name, "policy", allow("a", "read"))
		twice(v.get("access/policy?name="+name), "Saved the policy", "Save", "policy", allow("b", "read"))
		twice(v.get("access/groups").follow("New group"), "Response", "Write", "in_name", name)
		twice(v.get(formAt("identity/group/name/"+name)), "Response", "Write", "in_policies", name)
	}
	twice(lead.get("services/token/new?service=web/orders&env=dev"), "shown only once", "Create token", "name", "hosting")
	w.expect(pluck(w.read("sys/apps/web/orders/dev/tokens")["tokens"], "name"), []string{"hosting"})

	for _, edit := range [][]string{{"Value of A", "3"}, {"Delete B", "on"}} {
		review := lead.get("services/variable?service=web/orders&env=dev").review(edit...)
		review.submit("Save to dev").hasStatus(http.StatusOK)
		review.submit("Save to dev").hasStatus(http.StatusOK).shows("has your changes")
	}
	w.expect(w.secret(ordersDev), fields{"A": "3"})
}

// The form made a child of the console's login, which signing out revokes.
func TestCreatedTokensOutliveTheSession(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.addPerson("ann", allow("auth/token/*", everything))
	w.write("auth/token/roles/web", fields{})
	v := w.visitor(w.console(0))
	v.get("sign-in").submit("Sign in", "username", "ann", "password", w.password)
	for _, role := range []string{"", "web"} {
		v.get(formAt("auth/token/create/{path}")).submit("Write", "at_path", role).shows("No token was created").hides("cvs_")
	}
	created := []*document{
		v.get("access/tokens").follow("New token").submit("Write", "in_ttl_seconds", "30d"),
		v.get(formAt("auth/token/create")).submit("Write", "in_ttl_seconds", "30d", "in_no_parent", "true"),
	}
	v.get(".").submit("Sign out").shows("Signed out.")
	for _, d := range created {
		token := regexp.MustCompile(`cvs_[\w-]+`).FindString(d.source)
		w.expect(w.callAs(w.withToken(token), "read", "auth/token/lookup-self", nil)["creation_ttl"], 30*24*3600.0)
	}
}

// The API takes a number for seconds, and zero for its default.
func TestDurationsNeedAUnit(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	token := w.withService().get("services/token/new?service=web/orders&env=dev")
	certificate := w.asRoot().get("certificates/issue")
	for _, ttl := range []string{"90", "0", "0d", "-1h"} {
		token.submit("Create token", "name", "hosting", "ttl", ttl).shows("with its unit")
		certificate.submit("Issue", "role", "pki/issue/web", "name", "a", "ttl", ttl).shows("with its unit")
	}
	w.expect(len(pluck(w.read("sys/apps/web/orders/dev/tokens")["tokens"], "name")), 0)
	token.submit("Create token", "name", "hosting", "ttl", "90d").shows("shown only once")
}

// The invitation's cookie showed the codes for an hour, whether or not the person was signed in.
func TestRecoveryCodesEndWithTheLogin(t *testing.T) {
	t.Parallel()
	w := newWorldWithURL(t).withShop()
	for name, end := range map[string]func(*visitor){
		"leaves":  func(v *visitor) { v.get(".").submit("Sign out") },
		"revoked": func(*visitor) { w.write("identity/entity/id/"+w.entityOfUser("revoked"), fields{"disabled": true}) },
		"shares":  func(v *visitor) { v.withToken(w.tokens["ben"]) },
	} {
		v := w.visitor(w.console(0))
		factor := v.get("accept").submit("Continue", "invitation", w.inviteAs("ada", name)).submit("Continue", "password", w.password, "again", w.password)
		codes := strings.Fields(firstCode(factor.submit("Verify", "code", passcodeFor(t, firstCode(factor)))))
		resume := v.get("accept")
		resume.submit("Continue as " + name).shows(codes...)
		end(v)
		resume.submit("Continue as " + name).hides(codes...)
		v.get("accept").hides("Continue as")
	}
}

func (w *world) entityOfUser(name string) string {
	return w.write("identity/lookup/entity", fields{"alias_name": name, "alias_mount_accessor": w.read("sys/auth/userpass")["accessor"]})["id"].(string)
}
