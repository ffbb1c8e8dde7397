//go:build linux

package clienttest_test

import (
	"errors"
	"iter"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
)

// An identity of development reaches no secret of production, by none of the ways that there are,
// although its policy names all paths.
func TestDevelopmentNeverReadsProduction(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 3)
	operator := clienttest.Connect(t, cluster.Config)
	for _, c := range []struct {
		path  string
		input fields
	}{
		{"sys/auth/approle", fields{"type": "approle"}},
		{"sys/policies/acl/dev", fields{"policy": `environment = "dev"
path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "scan", "sudo"] }`}},
		{"auth/approle/role/shop-dev", fields{"token_policies": "dev"}},
	} {
		if _, err := operator.Call(t.Context(), "write", c.path, c.input); err != nil {
			t.Fatalf("%s: %v", c.path, err)
		}
	}
	for path, environment := range map[string]string{"shop/db": "prod", "shop/web": "dev"} {
		_, err := operator.KV("secret").Put(t.Context(), path, client.Object(map[string]string{"password": "of " + environment}),
			client.SetEnvironment(environment), client.SetOwner("owner of "+environment))
		if err != nil {
			t.Fatal(err)
		}
	}
	role := answer[fields](t, operator, "read", "auth/approle/role/shop-dev/role-id", nil)
	secret := answer[fields](t, operator, "write", "auth/approle/role/shop-dev/secret-id", nil)
	for _, address := range cluster.Config.Addresses {
		dev := clienttest.Connect(t, client.Config{Addresses: []string{address}, CA: cluster.Config.CA})
		if err := dev.Login(t.Context(), "auth/approle/login", fields{"role_id": role["role_id"], "secret_id": secret["secret_id"]}); err != nil {
			t.Fatal(err)
		}
		mustKeepFromProduction(t, dev.KV("secret"))
		mustWatchOnlyDevelopment(t, operator.KV("secret"), dev.KV("secret"))
	}
	if s, err := operator.KV("secret").Get(t.Context(), "shop/db"); err != nil || s.Field("password") != "changed" || s.Metadata.Environment != "prod" {
		t.Errorf("%+v, %v", s, err)
	}
}

func mustKeepFromProduction(t *testing.T, dev *client.KV) {
	t.Helper()
	ctx, value := t.Context(), client.Object(map[string]string{"password": "mine"})
	if _, err := dev.Get(ctx, "shop/web"); err != nil {
		t.Fatal(err)
	}
	_, read := dev.Get(ctx, "shop/db")
	_, described := dev.Describe(ctx, "shop/db")
	_, written := dev.Put(ctx, "shop/db", value)
	_, labelled := dev.Put(ctx, "shop/db", value, client.SetEnvironment("dev"))
	_, patched := dev.Patch(ctx, "shop/db", map[string]string{"password": "mine"})
	_, batched := dev.BatchWrite(ctx, new(client.Batch).Put("shop/web", value).Delete("shop/db"))
	for what, err := range map[string]error{
		"read": read, "describe": described, "write": written, "write with another label": labelled, "patch": patched, "write in a batch": batched,
		"label":       dev.SetMetadata(ctx, "shop/db", client.SetEnvironment("dev")),
		"give away":   dev.SetMetadata(ctx, "shop/web", client.SetEnvironment("prod")),
		"delete":      dev.Delete(ctx, "shop/db"),
		"undelete":    dev.Undelete(ctx, "shop/db"),
		"destroy":     dev.DestroyVersions(ctx, "shop/db", []uint32{1}),
		"purge":       dev.Purge(ctx, "shop/db"),
		"watch":       firstError(dev.Watch(ctx, "shop/db", client.WatchOptions{})),
		"watch value": firstError(dev.Watch(ctx, "shop/db", client.WatchOptions{Values: true})),
	} {
		if !errors.Is(err, client.ErrDenied) || !strings.Contains(err.Error(), "(policy dev, line 2)") || !strings.Contains(err.Error(), "only for secrets in the environment dev") {
			t.Errorf("%s: %v", what, err)
		}
	}
	results, err := dev.BatchGet(ctx, "shop/web", "shop/db")
	if err != nil || results[0].Err != nil || !errors.Is(results[1].Err, client.ErrDenied) {
		t.Errorf("%+v, %v", results, err)
	}
	for entry, err := range dev.ListAll(ctx, "") {
		if err != nil || strings.Contains(entry.Metadata.Owner, "prod") || entry.Name == "shop/db" && entry.Version != 0 {
			t.Errorf("%+v, %v", entry, err)
		}
	}
	for entry, err := range dev.Search(ctx, client.Query{Owner: "owner of prod"}) {
		t.Errorf("found %+v, %v", entry, err)
	}
}

func firstError(events iter.Seq2[client.Event, error]) error {
	for _, err := range events {
		return err
	}
	return nil
}

// A watch of a folder tells of the secrets that its caller may read, and goes on when others
// change.
func mustWatchOnlyDevelopment(t *testing.T, operator, dev *client.KV) {
	t.Helper()
	changed := false
	for e, err := range dev.Watch(t.Context(), "shop", client.WatchOptions{Folder: true, Values: true, Existing: true}) {
		switch {
		case err != nil:
			t.Fatal(err)
		case e.Path == "shop/db":
			t.Errorf("told of %+v", e)
		case e.Kind == client.Listed:
			for _, path := range []string{"shop/db", "shop/web"} {
				if _, err := operator.Put(t.Context(), path, client.Object(map[string]string{"password": "changed"})); err != nil {
					t.Fatal(err)
				}
			}
			changed = true
		case e.Kind == client.Changed && changed:
			return
		}
	}
}
