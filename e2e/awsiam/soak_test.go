//go:build accept && linux

package awsiam

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/iamtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestWithMoto(t *testing.T) {
	t.Parallel()
	testsize.FullOnly(t, "it needs moto")
	const (
		role  = "arn:aws:iam::123456789012:role/web"
		all   = `{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"*","Resource":"*"}]}`
		trust = `{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"sts:AssumeRole","Principal":{"AWS":"*"}}]}`
	)
	ctx, endpoint := t.Context(), harness.StartMoto(t)
	iam := aws.NewIAM(cloud.Direct(), aws.Static(aws.Credentials{AccessKeyID: "setup", SecretAccessKey: "setup"}), endpoint, "")
	check := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	keys := map[string]aws.Credentials{}
	for _, user := range []string{"engine", "observer", "billing"} {
		check(iam.Do(ctx, "CreateUser", "UserName", user))
		check(iam.Do(ctx, "PutUserPolicy", "UserName", user, "PolicyName", "all", "PolicyDocument", all))
		key, err := iam.CreateKey(ctx, user)
		check(err)
		keys[user] = key
	}
	check(iam.Do(ctx, "CreateGroup", "GroupName", "dev"))
	check(iam.Do(ctx, "CreatePolicy", "PolicyName", "all", "PolicyDocument", all))
	check(iam.Do(ctx, "CreateRole", "RoleName", "web", "AssumeRolePolicyDocument", trust))
	check(iam.Do(ctx, "PutRolePolicy", "RoleName", "web", "PolicyName", "all", "PolicyDocument", all))
	verifySignatures, _ := http.NewRequestWithContext(ctx, http.MethodPost, endpoint+"/moto-api/reset-auth", strings.NewReader("0"))
	_, _, err := cloud.Send(cloud.Direct(), verifySignatures)
	check(err)
	iam.Credentials = aws.Static(keys["observer"])
	works := func(keys aws.Credentials, want bool) {
		t.Helper()
		if _, err := aws.NewSTS(cloud.Direct(), aws.Static(keys), endpoint, "").Caller(ctx); (err == nil) != want {
			t.Errorf("the key should work: %v; %v", want, err)
		}
	}

	cluster, c := start(t, 1)
	config := fields{
		"access_key": keys["engine"].AccessKeyID, "secret_key": keys["engine"].SecretAccessKey, "iam_endpoint": endpoint, "sts_endpoint": endpoint, "allow_loopback": true,
	}
	c.enableLogins(config, role)
	c.write("sys/mounts/aws", fields{"type": "aws"})
	c.write("aws/config/root", config)
	c.write("aws/config/rotate-root", fields{"without_backup": true})
	works(keys["engine"], false)

	c.write("aws/static-roles/billing", fields{"username": "billing", "rotation_period": "1h"})
	c.write("aws/rotate-role/billing", nil)
	works(keysOf(c.do("read", "aws/static-creds/billing", nil)), true)
	works(keys["billing"], false)

	c.write("aws/roles/web", fields{"credential_type": "assumed_role", "role_arns": role, "session_tags": "team=a"})
	c.write("aws/roles/user", fields{
		"credential_type": "iam_user", "policy_document": all, "iam_groups": "dev", "iam_tags": "team=a", "policy_arns": "arn:aws:iam::123456789012:policy/all",
	})
	user, session := keysOf(c.do("read", "aws/creds/user", nil)), keysOf(c.do("read", "aws/creds/web", nil))
	works(user, true)
	if out, err := vaultCLI(t, cluster, session)("login -method=aws header_value=" + serverID); err != nil {
		t.Error(out)
	}
	second := keysOf(c.do("read", "aws/creds/user", nil))
	owner, err := aws.NewSTS(cloud.Direct(), aws.Static(second), endpoint, "").Caller(ctx)
	check(err)
	check(iam.Do(ctx, "UpdateUser", "UserName", owner.Name(), "NewUserName", "renamed"))
	c.write("sys/leases/revoke-prefix/aws/creds", nil)
	works(user, false)
	works(second, false)
	if out, _ := vaultCLI(t, cluster, session)("login -method=aws header_value=" + serverID); !strings.Contains(out, "was revoked") {
		t.Errorf("the login of a revoked session: %s", out)
	}
	users, _ := iam.List(ctx, "ListUsers", "UserName")
	if policies, err := iam.List(ctx, "ListRolePolicies", "member", "RoleName", "web"); len(users) != 3 || len(policies) != 2 {
		t.Errorf("after the revocations, AWS has the users %v, and the role has %v (%v)", users, policies, err)
	}
}

// The leader's process dies when AWS has made a change, and before it gets the response.
// e2e/awsengine.TestKilledAtEachStep covers the other steps.
func TestLeaderIsKilledAfterEachChange(t *testing.T) {
	t.Parallel()
	testsize.FullOnly(t, "each recovery waits for the deadline of the lost attempt")
	cluster, account := harness.Start(t, harness.Options{}), iamtest.New(t)
	c := caller{t, cluster.Client()}
	account.Add("user", "/", "billing")
	c.write("sys/mounts/aws", fields{"type": "aws"})
	c.write("aws/config/root", account.Config())
	c.write("aws/roles/user", fields{"credential_type": "iam_user", "iam_groups": "dev"})
	c.write("aws/static-roles/billing", fields{"username": "billing", "rotation_period": "1h"})
	key := func(path string) string { return c.do("read", "aws/"+path, nil)["access_key"].(string) }

	kill := func(action, path string, input any, recovered func() bool) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		leader, killed := cluster.Leader(), new(atomic.Bool)
		account.Set(iamtest.Behavior{Around: func(performed string, _ url.Values, perform func()) bool {
			size := len(account.Save()) // a throttled request changes nothing
			if perform(); performed == action && len(account.Save()) != size && !killed.Swap(true) {
				leader.Kill()
				cancel()
			}
			return true
		}})
		if _, err := cluster.Client(leader).Call(ctx, "write", "aws/"+path, input); !killed.Load() {
			t.Fatalf("%s does not reach %s: %v", path, action, err)
		}
		<-ctx.Done()
		leader.Start()
		cluster.AwaitReady()
		testwait.Within(t, 3*time.Minute, func() error {
			if !recovered() {
				return fmt.Errorf("%s at %s: AWS has %v, with the keys %v and %v", path, action, account.Users(), account.Keys("admin"), account.Keys("billing"))
			}
			return nil
		})
	}
	for _, action := range []string{"CreateUser", "AddUserToGroup", "CreateAccessKey"} {
		kill(action, "creds/user", nil, func() bool { return len(account.Users()) == 2 })
	}
	for _, action := range []string{"CreateAccessKey", "DeleteAccessKey"} {
		root, static := key("config/root"), key("static-creds/billing")
		kill(action, "config/rotate-root", fields{"without_backup": true}, func() bool {
			now := key("config/root")
			return now != root && slices.Equal(account.Keys("admin"), []string{now})
		})
		kill(action, "rotate-role/billing", nil, func() bool {
			now := key("static-creds/billing")
			return slices.Equal(account.Keys("billing"), []string{min(static, now), max(static, now)})
		})
	}
}
