package scenarios_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestLockout(t *testing.T) {
	t.Parallel()
	d := scenario.NewDoor(t, nil)
	records := d.Node.FSM.State().Len()
	for _, name := range []string{"app", "nobody"} {
		for range 5 {
			d.ExpectError(fault.Unauthenticated, name, "guess", "with a wrong secret")
		}
		d.ExpectError(fault.Denied, name, "right", "once locked out")
	}
	if more := d.Node.FSM.State().Len() - records; more != 2 {
		t.Errorf("failed logins have left %d records instead of their two counts", more)
	}
	d.Node.Clock = d.Node.Clock.Add(15*time.Minute - 2*time.Second)
	d.ExpectError(fault.Denied, "app", "right", "before the lockout ends")
	d.Node.Clock = d.Node.Clock.Add(2 * time.Second)
	d.ExpectOpen("after the lockout")
	for range 2 { // a success forgets the failures before it
		for range 4 {
			d.ExpectError(fault.Unauthenticated, "app", "guess", "with a wrong secret")
		}
		d.ExpectOpen("after four failures")
	}
	for range 3 {
		d.ExpectError(fault.Unauthenticated, "app", "guess", "with a wrong secret")
	}
	d.Node.Clock = d.Node.Clock.Add(15 * time.Minute)
	for range 4 {
		d.ExpectError(fault.Unauthenticated, "app", "guess", "with old failures forgotten")
	}
	d.ExpectOpen("after seven failures, three of them old")
}

// A failed login changes the state and is a refusal all the same.
func TestFailedLoginIsDeniedInAudit(t *testing.T) {
	t.Parallel()
	d := scenario.NewDoor(t, nil)
	d.ExpectError(fault.Unauthenticated, "app", "guess", "with a wrong secret")
	files, err := filepath.Glob(filepath.Join(d.AuditDir, "*"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no audit log: %v", err)
	}
	var decisions []string
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.SplitSeq(string(text), "\n") {
			if _, after, ok := strings.Cut(line, `"decision":"`); ok && strings.Contains(line, `"auth/approle/login"`) {
				decisions = append(decisions, after[:strings.IndexByte(after, '"')])
			}
		}
	}
	if diff := cmp.Diff([]string{"denied", "denied"}, decisions); diff != "" {
		t.Error(diff)
	}
}

func TestLockoutIsTuned(t *testing.T) {
	t.Parallel()
	d := scenario.NewDoor(t, &conclavev1.AuthMethodConfig{UserLockoutConfig: &conclavev1.UserLockoutConfig{LockoutThreshold: 2, LockoutDuration: 60}})
	for range 2 {
		d.ExpectError(fault.Unauthenticated, "app", "guess", "with a wrong secret")
	}
	d.ExpectError(fault.Denied, "app", "right", "once locked out")
	d.Node.Clock = d.Node.Clock.Add(time.Minute)
	d.ExpectOpen("after a minute")

	d.Must(engine.Write, "sys/auth/approle/tune", &conclavev1.AuthMethodConfig{UserLockoutConfig: &conclavev1.UserLockoutConfig{LockoutDisable: true}})
	for range 10 {
		d.ExpectError(fault.Unauthenticated, "app", "guess", "that is not counted")
	}
	d.ExpectOpen("without lockout")
}

// TestLongestTimeOfAMethod looks at roles that ask for more. Periodic tokens were exempt, in place
// of having their period limited.
func TestLongestTimeOfAMethod(t *testing.T) {
	t.Parallel()
	d := scenario.NewDoor(t, &conclavev1.AuthMethodConfig{MaxLeaseTtl: 60})
	for name, role := range map[string]*conclavev1.AppRole{"ttl": {TokenTtl: 3600}, "period": {TokenPeriod: 3600}} {
		d.Must(engine.Write, "auth/approle/role/app", role)
		out := d.Must(engine.Write, "auth/approle/login", &conclavev1.AppRoleLoginRequest{RoleId: "app", SecretId: "right"}).(*conclavev1.LoginResponse)
		if out.TtlSeconds != 60 {
			t.Errorf("%s: the token lives %d seconds, and the method allows 60", name, out.TtlSeconds)
		}
	}
}

func TestOperatorUnlocks(t *testing.T) {
	t.Parallel()
	d := scenario.NewDoor(t, nil)
	for range 5 {
		d.ExpectError(fault.Unauthenticated, "app", "guess", "with a wrong secret")
	}
	users := d.Must(engine.Read, "sys/locked-users", &conclavev1.NamesRequest{}).(*conclavev1.LockedUsers).Users
	if len(users) != 1 || users[0].AliasIdentifier != "app" || users[0].Path != "auth/approle" {
		t.Fatalf("locked out are %v", users)
	}
	unlock := "sys/locked-users/" + users[0].MountAccessor + "/unlock/"
	d.Must(engine.Write, unlock+"app", &conclavev1.AuthMethodRequest{})
	d.ExpectOpen("after the operator's help")
	d.Must(engine.Write, unlock+"app", &conclavev1.AuthMethodRequest{}) // once more does no harm
}

// Many guesses at once are judged one after the other: the right one counts only if it is among the
// first five.
func TestGuessesAtOnceAreCounted(t *testing.T) {
	t.Parallel()
	d := scenario.NewDoor(t, nil)
	var wg sync.WaitGroup
	var tried atomic.Int32
	for i := range 64 {
		wg.Go(func() {
			if err := d.TrySecretID("app", fmt.Sprint("guess", i)); fault.Is(err, fault.Unauthenticated) {
				tried.Add(1)
			} else if !fault.Is(err, fault.Denied) {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if tried.Load() != 5 {
		t.Errorf("%d guesses were judged", tried.Load())
	}
}

func TestMethodsNeedRightsOfTheirOwn(t *testing.T) {
	t.Parallel()
	d := scenario.NewDoor(t, nil)
	for path, in := range map[string]proto.Message{
		"sys/mounts/auth/x":  &conclavev1.EnableMountRequest{Mount: &conclavev1.Mount{Path: "auth/x", Type: "kv"}},
		"sys/auth/token":     &conclavev1.EnableAuthMethodRequest{Type: "approle"},
		"sys/auth/x":         &conclavev1.EnableAuthMethodRequest{Type: "kv"},
		"sys/auth/approle/x": &conclavev1.EnableAuthMethodRequest{Type: "approle"},
	} {
		if _, err := d.Do(d.Request(engine.Write, path, in)); !fault.Is(err, fault.Invalid) && !fault.Is(err, fault.AlreadyExists) {
			t.Errorf("%s: %v", path, err)
		}
	}
	if _, err := d.Do(d.Request(engine.Delete, "sys/mounts/auth/approle", &conclavev1.DisableMountRequest{})); !fault.Is(err, fault.Invalid) {
		t.Errorf("who may remove mounts removes an auth method: %v", err)
	}
	if m := d.Must(engine.Read, "sys/mounts", &conclavev1.ListMountsRequest{}).(*conclavev1.ListMountsResponse).Mounts; len(m) != 1 {
		t.Errorf("the mounts are %v", m)
	}
	m := d.Must(engine.Read, "sys/auth", &conclavev1.NamesRequest{}).(*conclavev1.AuthMethods).Methods
	if len(m) != 1 || m[0].Path != "approle" || m[0].Accessor == "" {
		t.Errorf("the methods are %v", m)
	}
	d.Must(engine.Delete, "sys/auth/approle", &conclavev1.AuthMethodRequest{})
	if err := d.TrySecretID("app", "right"); err == nil {
		t.Error("a method that is removed logs in")
	}
}

// A login whose answer was lost is repeated under its key: a secret id that counts once must not be
// lost with it.
func TestRepeatedLoginGivesTheSameToken(t *testing.T) {
	t.Parallel()
	d := scenario.NewDoor(t, nil)
	secret := d.Must(engine.Write, "auth/approle/role/app/secret-id", &conclavev1.AppRoleSecretIDRequest{NumUses: 1}).(*conclavev1.AppRoleSecretIDResponse)
	login := func(key, secret string) (proto.Message, error) {
		return d.Do(&core.Request{ID: state.NewID(), Edge: "test", IdempotencyKey: key, Ops: []core.Op{
			{Verb: engine.Write, Path: "auth/approle/login", Input: &conclavev1.AppRoleLoginRequest{RoleId: "app", SecretId: secret}},
		}})
	}
	first, err := login("key", secret.SecretId)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := login("key", secret.SecretId); err != nil || !proto.Equal(first, again) {
		t.Errorf("the repeated login: %v", err)
	}
	if _, err := login("key", "guess"); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("the key alone logs in: %v", err)
	}
	if _, err := login("other", secret.SecretId); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("the secret id counts twice: %v", err)
	}
}
