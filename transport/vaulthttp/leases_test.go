package vaulthttp_test

import (
	"net/http"
	"testing"
	"time"
)

// Clients find a lease under the names that Vault has for its parts, and renew and revoke it in
// each of Vault's spellings.
func TestLeasesOverHTTP(t *testing.T) {
	t.Parallel()
	e := newEdge(t)
	e.write(time.Minute, "sys/mounts/lend", `{"type":"lender"}`)
	e.call(http.MethodGet, time.Minute, "lend/book", "")
	_, top := e.call(http.MethodGet, time.Minute, "sys/leases/top", "")
	if status, a := e.write(time.Minute, "sys/leases/revoke-holder/"+at(top, "data.holders.0.kind")+"/"+at(top, "data.holders.0.id"), ""); status != http.StatusOK || at(a, "data.lease_count") != "1" {
		t.Errorf("all leases of %v are revoked: %d %v", top, status, a)
	}
	for _, spelling := range []string{"sys/leases/", "sys/"} {
		for _, inPath := range []bool{false, true} {
			_, book := e.call(http.MethodGet, time.Minute, "lend/book", "")
			id := at(book, "lease_id")
			call := func(verb string) (int, map[string]any) {
				if inPath {
					return e.write(time.Minute, spelling+verb+"/"+id, "")
				}
				return e.write(time.Minute, spelling+verb, `{"lease_id":"`+id+`"}`)
			}
			if at(book, "lease_duration") != "3600" || at(book, "renewable") != "true" {
				t.Errorf("a new lease: %v", book)
			}
			if status, a := call("renew"); status != http.StatusOK || at(a, "lease_id") != id || at(a, "lease_duration") != "3600" || at(a, "renewable") != "true" {
				t.Errorf("%srenew: %d %v", spelling, status, a)
			}
			_, a := e.write(time.Minute, "sys/leases/lookup", `{"lease_id":"`+id+`"}`)
			if at(a, "data.id") != id || at(a, "data.ttl") != "3600" || at(a, "data.last_renewal") == "<nil>" || at(a, "data.expire_time") == "<nil>" {
				t.Errorf("lookup: %v", a)
			}
			if status, a := call("revoke"); status != http.StatusNoContent {
				t.Errorf("%srevoke: %d %v", spelling, status, a)
			}
			if status, a := call("renew"); status != http.StatusBadRequest {
				t.Errorf("%srenew after that: %d %v", spelling, status, a)
			}
		}
	}
}

// A namespace that is deleted while it has leases answers as one that Vault is deleting, and lists
// by force what remains.
func TestNamespaceWithLeasesOverHTTP(t *testing.T) {
	t.Parallel()
	e := newEdge(t)
	e.write(time.Minute, "sys/namespaces/team", "")
	e.write(time.Minute, "team/sys/mounts/lend", `{"type":"lender"}`)
	e.call(http.MethodGet, time.Minute, "team/lend/book", "")
	for range 2 {
		if status, a := e.call(http.MethodDelete, time.Minute, "sys/namespaces/team", ""); status != http.StatusOK || at(a, "data.ending.state") != "deleting" || at(a, "data.ending.left") != "1" {
			t.Errorf("a deletion that waits: %d %v", status, a)
		}
	}
	if _, a := e.call(http.MethodGet, time.Minute, "sys/namespaces/team", ""); at(a, "data.tainted") != "true" || at(a, "data.ending.left") != "1" {
		t.Errorf("the namespace meanwhile: %v", a)
	}
	if status, a := e.call(http.MethodGet, time.Minute, "team/lend/book", ""); status == http.StatusOK {
		t.Errorf("it still gives something: %v", a)
	}
	if status, a := e.call(http.MethodDelete, time.Minute, "sys/namespaces/team?force=true", ""); status != http.StatusOK || at(a, "data.ending.state") != "deleted" || at(a, "data.signature") == "" {
		t.Errorf("by force: %d %v", status, a)
	}
}
