package client_test

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

func TestGetAndPut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		node := cluster.node(func(_ context.Context, c call) (any, error) {
			if c.Method == conclavev1.KV_Get_FullMethodName {
				return object(3, `{"user":"app","port":5432,"note":"<&>"}`), nil
			}
			return put(4), nil
		})
		kv := cluster.client(client.Config{Token: "t0ken", Namespace: "team"}, node).KV("")

		secret, err := kv.Get(t.Context(), "app/db")
		if err != nil {
			t.Fatal(err)
		}
		var fields struct {
			User string
			Port int
		}
		if err := secret.Decode(&fields); err != nil || fields.User != "app" || fields.Port != 5432 {
			t.Errorf("Decode: %v %v", fields, err)
		}
		if user, port, none := secret.Field("user"), secret.Field("port"), secret.Field("none"); user != "app" || port != "5432" || none != "" {
			t.Errorf("fields: %q %q %q", user, port, none)
		}
		if text := fmt.Sprintf("%v %+v %#v %s", secret, secret, *secret, secret); strings.Contains(text, "5432") {
			t.Errorf("a printed secret shows its value: %s", text)
		}
		version, err := kv.Put(t.Context(), "app/db", client.Object(map[string]string{"note": "<&>"}), client.CheckAndSet(3), client.SetOwner("payments"))
		if err != nil || version.Number != 4 {
			t.Errorf("Put: %v %v", version, err)
		}

		calls := node.seen()
		request := calls[1].Input.(*conclavev1.PutRequest)
		if got := string(request.GetValue().GetObject()); got != `{"note":"<&>"}` {
			t.Errorf("stored %s", got)
		}
		if request.GetCheckAndSet() != 3 || request.GetMetadata().GetOwner() != "payments" {
			t.Errorf("options are missing: %v", request)
		}
		for _, c := range calls {
			got := [2][]string{c.Header["authorization"], c.Header["conclave-namespace"]}
			if diff := cmp.Diff([2][]string{{"Bearer t0ken"}, {"team"}}, got); diff != "" {
				t.Error(diff)
			}
		}
		if len(calls[0].Header[key]) != 0 || len(calls[1].Header[key]) != 1 {
			t.Error("writes carry an idempotency key, reads do not")
		}
	})
}

type textual struct{ text string }

func (t *textual) MarshalText() ([]byte, error) { return []byte(t.text), nil }

type hexadecimal string

func (h *hexadecimal) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, []byte(*h)), nil }

// encoding/json replaces bytes that are no UTF-8, so a password in another encoding was stored as
// another one.
func TestTextIsNotAltered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		node := cluster.node(func(context.Context, call) (any, error) { return put(1), nil })
		c := cluster.client(client.Config{}, node)
		kv, latin := c.KV(""), "caf\xe9"
		type account struct {
			Name  string
			Other *account `json:",omitempty"`
		}
		for what, err := range map[string]error{
			"a field": errorOf(kv.Put(t.Context(), "a", client.Object(map[string]string{"password": latin}))),
			"a name":  errorOf(kv.Put(t.Context(), "a", client.Object(map[string]string{latin: "x"}))),
			"deep":    errorOf(kv.Put(t.Context(), "a", client.Object([1]any{&account{"a", &account{Name: latin}}}[0]))),
			"as text": errorOf(kv.Put(t.Context(), "a", client.Object(map[string]any{"password": &textual{latin}}))),
			"as JSON": errorOf(kv.Put(t.Context(), "a", client.Object(map[string]json.RawMessage{"password": []byte(`"` + latin + `"`)}))),
			"a patch": errorOf(kv.Patch(t.Context(), "a", map[string]any{"list": []any{1, latin}})),
			"a call":  errorOf(c.Call(t.Context(), "write", "auth/userpass/users/ann", map[string]string{"password": latin})),
			"a login": c.Login(t.Context(), "auth/userpass/login/ann", map[string]string{"password": latin}),
		} {
			if !errors.Is(err, client.ErrInvalid) || !strings.Contains(err.Error(), "UTF-8") || strings.Contains(err.Error(), "caf") {
				t.Errorf("%s: %v", what, err)
			}
		}
		if calls := node.seen(); len(calls) > 0 {
			t.Errorf("the cluster was asked to store %v", calls)
		}
		// What has the replacement character already is UTF-8.
		fields := map[string]any{"a": "\ufffd", "b": json.RawMessage(`"\ufffd"`), "c": []byte(latin), "d": (*textual)(nil), "e": []hexadecimal{hexadecimal(latin)}}
		if _, err := kv.Put(t.Context(), "a", client.Object(fields)); err != nil {
			t.Error(err)
		}
	})
}

// A list that was worked out, such as all versions but the last three, may be empty. To the cluster
// that means the newest version.
func TestNoVersionIsNotTheNewest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		node := cluster.node(func(_ context.Context, c call) (any, error) {
			if c.Method == conclavev1.KV_BatchWrite_FullMethodName {
				return new(conclavev1.BatchWriteResponse), nil
			}
			return new(conclavev1.VersionsResponse), nil
		})
		kv := cluster.client(client.Config{}, node).KV("")
		for what, act := range map[string]func(versions []uint32) error{
			"delete":   func(v []uint32) error { return kv.DeleteVersions(t.Context(), "a", v) },
			"undelete": func(v []uint32) error { return kv.UndeleteVersions(t.Context(), "a", v) },
			"destroy":  func(v []uint32) error { return kv.DestroyVersions(t.Context(), "a", v) },
			"batch": func(v []uint32) error {
				return errorOf(kv.BatchWrite(t.Context(), new(client.Batch).DeleteVersions("a", v)))
			},
		} {
			before := len(node.seen())
			if err := act([]uint32{}); !errors.Is(err, client.ErrInvalid) || len(node.seen()) > before {
				t.Errorf("%s of no version: %v", what, err)
			}
			if err := act([]uint32{2}); err != nil || len(node.seen()) != before+1 {
				t.Errorf("%s: %v", what, err)
			}
		}
	})
}

func errorOf[T any](_ T, err error) error { return err }
