package vault

import (
	"encoding/json"
	"net/http"
	"testing"
	"time"

	"github.com/hashicorp/vault/api"
)

func TestTokens(t *testing.T) {
	flow(t, func(t *testing.T) {
		c := operator()
		mount := keep(t, c, "2")
		reader := policy(c, mount+"/data/*", `"read"`)
		tokens := c.Auth().Token()
		made := must(tokens.Create(&api.TokenCreateRequest{
			Policies: []string{reader}, TTL: "1h", ExplicitMaxTTL: "3h", DisplayName: "billing", Metadata: map[string]string{"team": "payments"},
		}))
		contains(t, "the policies", made.Auth.Policies, reader)
		contains(t, "the policies", made.Auth.Policies, "default")
		equal(t, "whether it can be renewed", made.Auth.Renewable, true)
		equal(t, "its time", made.Auth.LeaseDuration, 3600)

		mine := holder(made.Auth.ClientToken)
		self := must(mine.Auth().Token().LookupSelf())
		equal(t, "the id", must(self.TokenID()), made.Auth.ClientToken)
		equal(t, "the accessor", must(self.TokenAccessor()), made.Auth.Accessor)
		equal(t, "the metadata", must(self.TokenMetadata()), map[string]string{"team": "payments"})
		equal(t, "the display name", self.Data["display_name"], any("token-billing"))
		equal(t, "the path", self.Data["path"], any("auth/token/create"))
		equal(t, "the type", self.Data["type"], any("service"))
		equal(t, "the time it was made with", self.Data["creation_ttl"], any(json.Number("3600")))
		equal(t, "the longest time", self.Data["explicit_max_ttl"], any(json.Number("10800")))
		equal(t, "whether it is an orphan", self.Data["orphan"], any(false))
		must(time.Parse(time.RFC3339Nano, self.Data["issue_time"].(string)))
		must(time.Parse(time.RFC3339Nano, self.Data["expire_time"].(string)))
		if ttl := must(self.TokenTTL()); ttl > time.Hour || ttl < 50*time.Minute {
			t.Errorf("a token of an hour has %v left", ttl)
		}

		equal(t, "the time after a renewal", must(mine.Auth().Token().RenewSelf(7200)).Auth.LeaseDuration, 7200)
		equal(t, "the time after another", must(tokens.Renew(made.Auth.ClientToken, 1800)).Auth.LeaseDuration, 1800)
		equal(t, "the accessor by the accessor", must(tokens.LookupAccessor(made.Auth.Accessor)).Data["accessor"], any(made.Auth.Accessor))
		equal(t, "the id by the accessor", must(tokens.LookupAccessor(made.Auth.Accessor)).Data["id"], any(""))
		must(tokens.RenewAccessor(made.Auth.Accessor, 0))
		contains(t, "the accessors", list(must(c.Logical().List("auth/token/accessors")).Data["keys"]), made.Auth.Accessor)

		do(tokens.RevokeAccessor(made.Auth.Accessor))
		_, err := mine.Auth().Token().LookupSelf()
		refused(t, "a revoked token", err, http.StatusForbidden)
		_, err = tokens.Lookup(made.Auth.ClientToken)
		refused(t, "a look for a revoked token", err, http.StatusForbidden)
	})
}

func TestTokenFamilies(t *testing.T) {
	flow(t, func(t *testing.T) {
		c := operator()
		maker := policy(c, "auth/token/*", `"create", "update", "sudo"`)
		parent := holder(must(c.Auth().Token().Create(&api.TokenCreateRequest{Policies: []string{maker}})).Auth.ClientToken)
		child := must(parent.Auth().Token().Create(&api.TokenCreateRequest{})).Auth.ClientToken
		orphan := must(parent.Auth().Token().CreateOrphan(&api.TokenCreateRequest{})).Auth.ClientToken
		do(parent.Auth().Token().RevokeSelf(""))
		_, err := holder(child).Auth().Token().LookupSelf()
		refused(t, "the child of a revoked token", err, http.StatusForbidden)
		equal(t, "whether it is an orphan", must(holder(orphan).Auth().Token().LookupSelf()).Data["orphan"], any(true))
		do(c.Auth().Token().RevokeTree(orphan))

		parent = holder(must(c.Auth().Token().Create(&api.TokenCreateRequest{Policies: []string{maker}})).Auth.ClientToken)
		child = must(parent.Auth().Token().Create(&api.TokenCreateRequest{})).Auth.ClientToken
		do(c.Auth().Token().RevokeOrphan(parent.Token()))
		equal(t, "whether a child that was left is an orphan", must(holder(child).Auth().Token().LookupSelf()).Data["orphan"], any(true))
	})
}

func TestTokenUses(t *testing.T) {
	flow(t, func(t *testing.T) {
		c := operator()
		twice := must(c.Auth().Token().Create(&api.TokenCreateRequest{Policies: []string{"default"}, NumUses: 2}))
		used := holder(twice.Auth.ClientToken)
		equal(t, "the uses that are left", must(must(used.Auth().Token().LookupSelf()).TokenRemainingUses()), 1)
		must(used.Auth().Token().LookupSelf())
		_, err := used.Auth().Token().LookupSelf()
		refused(t, "a third use of two", err, http.StatusForbidden)
	})
}

func TestTokenRoles(t *testing.T) {
	flow(t, func(t *testing.T) {
		c := operator()
		web := policy(c, "web/*", `"read"`)
		role := unique("role")
		must(c.Logical().Write("auth/token/roles/"+role, fields{
			"allowed_policies": []string{web}, "orphan": true, "renewable": true, "token_period": "1h",
		}))
		got := must(c.Logical().Read("auth/token/roles/" + role)).Data
		equal(t, "the name of the role", got["name"], any(role))
		equal(t, "its policies", list(got["allowed_policies"]), []string{web})
		equal(t, "its period", got["token_period"], any(json.Number("3600")))
		contains(t, "the roles", list(must(c.Logical().List("auth/token/roles")).Data["keys"]), role)

		made := must(c.Auth().Token().CreateWithRole(&api.TokenCreateRequest{Policies: []string{web}}, role))
		self := must(holder(made.Auth.ClientToken).Auth().Token().LookupSelf())
		equal(t, "the role of the token", self.Data["role"], any(role))
		equal(t, "the period of the token", self.Data["period"], any(json.Number("3600")))
		equal(t, "the path of the token", self.Data["path"], any("auth/token/create/"+role))
		_, err := c.Auth().Token().CreateWithRole(&api.TokenCreateRequest{Policies: []string{"other"}}, role)
		refused(t, "a policy that the role does not allow", err, http.StatusBadRequest)
		must(c.Logical().Delete("auth/token/roles/" + role))
		if gone := must(c.Logical().Read("auth/token/roles/" + role)); gone != nil {
			t.Errorf("a deleted role is %+v", gone.Data)
		}
	})
}

// A watched token is renewed until its maximum TTL. The watcher stops when a renewal leaves less
// than its grace period, so the number of renewals depends on how fast they are.
func TestLifetimeWatcher(t *testing.T) {
	flow(t, func(t *testing.T) {
		c := operator()
		made := must(c.Auth().Token().Create(&api.TokenCreateRequest{Policies: []string{"default"}, TTL: "5s", ExplicitMaxTTL: "12s"}))
		watched := holder(made.Auth.ClientToken)
		watcher := must(watched.NewLifetimeWatcher(&api.LifetimeWatcherInput{Secret: made, Increment: 5}))
		go watcher.Start()
		defer watcher.Stop()
		for renewals := 0; ; {
			select {
			case r := <-watcher.RenewCh():
				renewals++
				if r.Secret.Auth.ClientToken != made.Auth.ClientToken {
					t.Error("a renewal is of another token")
				}
			case err := <-watcher.DoneCh():
				if err != nil || renewals == 0 {
					t.Errorf("after %d renewals the watcher ends with %v", renewals, err)
				}
				return
			}
		}
	})
}
