package main

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Nobody could renew or revoke what `conclave read` had given: it left out the lease.
func TestAnswersShowTheirLease(t *testing.T) {
	t.Parallel()
	lease := &conclavev1.Lease{Id: "db/creds/app/1", Ttl: 3600, Renewable: true}
	for output, want := range map[string]string{
		`{"username":"app-1"}`: `{"lease_duration":3600,"lease_id":"db/creds/app/1","lease_renewable":true,"username":"app-1"}`,
		"":                     `{"lease_duration":3600,"lease_id":"db/creds/app/1","lease_renewable":true}`, // of a renewal
	} {
		if got, err := withLease([]byte(output), lease); err != nil || string(got) != want {
			t.Errorf("%q with a lease is %s, %v", output, got, err)
		}
	}
	if got, err := withLease([]byte(`{}`), nil); err != nil || string(got) != `{}` {
		t.Errorf("an answer without a lease is %s, %v", got, err)
	}
}

// The advice was the same for every engine, and most take no such write.
func TestNewMountsAdviseAWriteThatTheyTake(t *testing.T) {
	t.Parallel()
	for engine, want := range map[string]string{"kv": " Try `conclave kv put x/first key`.", "kv-v1": " Try `conclave write x/first key`.", "database": ""} {
		if got := firstWrite(&conclavev1.Mount{Path: "x", Type: engine}); got != want {
			t.Errorf("%s: %q", engine, got)
		}
	}
}
