package govern_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
)

func isMarked(s *scenario.Stage, path string) bool {
	s.Helper()
	return len(s.Must(engine.Read, "sys/inventory", &conclavev1.InventoryRequest{Path: path, Compromised: true}).(*conclavev1.Inventory).Credentials) > 0
}

// A change to any field, such as the host, ended the mark of a secret without a class.
func TestMarkLastsWhileALeakedValueRemains(t *testing.T) {
	t.Parallel()
	for path, write := range map[string][2]string{"secret/db": {"secret/data/db", `{"data": %s}`}, "old/db": {"old/db", "%s"}} {
		coretest.InVirtualTime(t, func(t *testing.T) {
			r := scenario.NewIncident(t)
			r.Write("sys/mounts/old", `{"type": "kv-v1"}`)
			r.Write(write[0], write[1], `{"user": "app", "host": "db1", "password": "leaked"}`)
			said := r.Activate(scenario.Statement("path="+path, order.Rotate))
			r.Finish(said)
			r.Write("secret/metadata/db", `{"custom_metadata": {"public_fields": "password"}}`)
			for _, value := range []string{
				`{"user": "app", "host": "db2", "password": "leaked"}`,
				`{"password": "new", "note": "leaked"}`,
				fmt.Sprintf(`{"url": "postgres://app:%s@db3/x"}`, "leaked"),
				`{"all": [{"host": "leaked"}]}`,
			} {
				r.Write(write[0], write[1], value)
				resume(r, said)
				if target := r.TargetsOf(said)[0]; !isMarked(r.Stage, path) || target.Status != order.Manual || !strings.Contains(target.Detail, "leaked value: 1") {
					t.Errorf("%s with %s: %v", path, value, target)
				}
			}
			r.Write(write[0], write[1], `{"user": "app", "host": "db1", "password": "new"}`)
			if resume(r, said); isMarked(r.Stage, path) || r.TargetsOf(said)[0].Status != order.Done {
				t.Errorf("%s is not settled by a new password", path)
			}
		})
	}
}

func TestOrderRotatesOnceAndReportsOtherFields(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		const dismiss = "sys/inventory/dismiss/secret/ci/prod"
		r := scenario.NewIncident(t)
		r.Write("secret/data/ci/prod", `{"data": {"password": "first", "pin": "1234", "zone": "eu", "tier": "gold"}}`)
		r.Write("secret/metadata/ci/prod", `{"custom_metadata": {"public_fields": "tier"}}`)
		said := r.Activate(scenario.Statement("path=secret/ci/prod", order.Rotate))
		r.AwaitTarget(said, order.Done, order.Manual, "rotated; fields that still have a leaked value: 2")
		rotated, _ := r.PasswordAt("ci/prod", "current")
		r.Rejects(engine.Write, dismiss, `{"reason": "r", "field": "Zone"}`, "no field with this name")
		r.Write(dismiss, `{"reason": "r", "field": "zone"}`)
		resume(r, said)
		r.AwaitTarget(said, order.Done, order.Manual, "leaked value: 1")
		r.Op(engine.Patch, "secret/data/ci/prod", `{"data": {"pin": "5678"}}`)
		resume(r, said)
		if now, _ := r.PasswordAt("ci/prod", "current"); now != rotated || now == "first" || r.TargetsOf(said)[0].Detail != "rotated" {
			t.Errorf("the password was not rotated exactly once: %v", r.TargetsOf(said))
		}
	})
}

func TestMarkOfTooManyValuesLastsUntilDismissed(t *testing.T) {
	t.Parallel()
	s, values := scenario.New(t).Unseal(), "0"
	for i := range 600 {
		values += fmt.Sprint(",", i)
	}
	s.Write("secret/data/pins", `{"data": {"pins": [%s]}}`, values)
	s.Rejects(engine.Write, "sys/rotation/rotate/secret/pins", `{"compromised": true}`, "is marked")
	if s.Write("secret/data/pins", `{"data": {"pins": [599]}}`); !isMarked(s, "secret/pins") {
		t.Error("a value without a digest is treated as replaced")
	}
	if s.Write("sys/inventory/dismiss/secret/pins", `{"reason": "r"}`); isMarked(s, "secret/pins") {
		t.Error("the mark cannot be dismissed")
	}
}

func TestDismissedFieldSettlesNoOther(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Write("secret/data/db", `{"data": {"password": "leaked", "hint": "leaked"}}`)
	s.Rejects(engine.Write, "sys/rotation/rotate/secret/db", `{"compromised": true}`, "marked as compromised")
	s.Rejects(engine.Write, "sys/inventory/dismiss/secret/db", `{"field": "hint", "reason": "a hint"}`, "another field")
}

// The next write was compared with the destroyed version, so all its fields looked new.
func TestDestroyedVersionResetsNoAge(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	first := s.Node.Now().Unix()
	for i, host := range []string{"one", "two", "three"} {
		if s.Write("secret/data/db", `{"data": {"password": "same", "host": %q}}`, host); i == 1 {
			s.Write("secret/destroy/db", `{"versions": [2]}`)
		}
		s.Advance(time.Hour)
	}
	if e := s.Must(engine.Read, "sys/inventory", &conclavev1.InventoryRequest{Path: "secret"}).(*conclavev1.Inventory).Credentials[0]; e.Changed.Seconds != first {
		t.Errorf("the password dates from %d, not %d", e.Changed.Seconds, first)
	}
}
