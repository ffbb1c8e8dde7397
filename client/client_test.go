package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

const key = "conclave-idempotency-key"

func TestGetAndPut(t *testing.T) {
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
}

func TestErrorsHaveTypes(t *testing.T) {
	cluster := newFakeCluster(t)
	node := cluster.node(func(context.Context, call) (any, error) {
		return nil, refusal(codes.NotFound, "not_found", "there is no secret at app/db: write it with put")
	})
	_, err := cluster.client(client.Config{}, node).KV("").Get(t.Context(), "app/db")
	if !errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrDenied) {
		t.Errorf("got %v", err)
	}
	if !strings.Contains(err.Error(), "write it with put") || len(node.seen()) != 1 {
		t.Errorf("got %v after %d calls", err, len(node.seen()))
	}
}

func TestDeadNodeIsSkipped(t *testing.T) {
	cluster := newFakeCluster(t)
	dead := cluster.node(nil)
	dead.server.Stop()
	alive := cluster.node(func(context.Context, call) (any, error) { return object(1, `{}`), nil })
	c := cluster.client(client.Config{}, dead, alive)
	for range 3 {
		if _, err := c.KV("").Get(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
	}
}

func TestAnswerTellsMoreThanDeadNodes(t *testing.T) {
	cluster := newFakeCluster(t)
	alone := cluster.node(func(context.Context, call) (any, error) {
		return nil, refusal(codes.Unavailable, "unavailable", "no leader")
	})
	dead := cluster.node(nil)
	dead.server.Stop()
	for range 4 { // calls begin at any node
		_, err := cluster.client(client.Config{FailFast: true, Timeout: 50 * time.Millisecond}, dead, alone, dead).KV("").Get(t.Context(), "a")
		if err == nil || !strings.Contains(err.Error(), "no leader") {
			t.Errorf("got %v", err)
		}
	}
}

// A node that was removed says by itself that it is sealed, and so the cluster seemed to be.
func TestStatusIsThatOfANodeThatServes(t *testing.T) {
	cluster := newFakeCluster(t)
	node := func(sealed bool) *fakeNode {
		return cluster.node(func(context.Context, call) (any, error) {
			return &conclavev1.StatusResponse{Initialized: true, Sealed: sealed}, nil
		})
	}
	removed, serving, dead := node(true), node(false), cluster.node(nil)
	dead.server.Stop()
	for name, tt := range map[string]struct {
		nodes  []*fakeNode
		sealed bool
	}{
		"another serves":           {[]*fakeNode{removed, dead, serving}, false},
		"no other can be reached":  {[]*fakeNode{removed, dead}, true},
		"all are sealed":           {[]*fakeNode{removed, node(true)}, true},
		"the removed one is alone": {[]*fakeNode{removed}, true},
	} {
		s, err := cluster.client(client.Config{FailFast: true}, tt.nodes...).Sys().Status(t.Context(), new(conclavev1.StatusRequest))
		if err != nil || s.GetSealed() != tt.sealed {
			t.Errorf("%s: %v, %v", name, s, err)
		}
	}
}

func TestFrozenNodeIsLeft(t *testing.T) {
	cluster := newFakeCluster(t)
	frozen := cluster.node(func(ctx context.Context, _ call) (any, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	})
	alive := cluster.node(func(context.Context, call) (any, error) { return put(1), nil })
	c := cluster.client(client.Config{}, frozen, alive)
	if _, err := c.KV("").Put(t.Context(), "a", client.Bytes(nil)); err != nil {
		t.Fatal(err)
	}
	if a, b := frozen.seen()[0].Header[key], alive.seen()[0].Header[key]; !cmp.Equal(a, b) {
		t.Errorf("repeated under another key: %v, %v", a, b)
	}
}

func TestUnknownOutcomeIsRepeatedUnderTheSameKey(t *testing.T) {
	cluster := newFakeCluster(t)
	var dying *fakeNode
	dying = cluster.node(func(ctx context.Context, _ call) (any, error) {
		go dying.server.Stop() // after the write, before the answer
		<-ctx.Done()
		return nil, ctx.Err()
	})
	unsure := cluster.node(func(context.Context, call) (any, error) {
		return nil, refusal(codes.Unknown, "unknown", "the leader was lost")
	})
	alive := cluster.node(func(context.Context, call) (any, error) { return put(7), nil })
	version, err := cluster.client(client.Config{}, dying, unsure, alive).KV("").Put(t.Context(), "a", client.Bytes(nil))
	if err != nil || version.Number != 7 {
		t.Fatalf("got %v %v", version, err)
	}
	first := dying.seen()[0].Header[key]
	if len(first) != 1 || !cmp.Equal(first, unsure.seen()[0].Header[key]) || !cmp.Equal(first, alive.seen()[0].Header[key]) {
		t.Errorf("keys differ: %v, %v, %v", first, unsure.seen(), alive.seen())
	}
	for i, node := range []*fakeNode{dying, unsure, alive} {
		if marks := node.seen()[0].Header["conclave-overtakes"]; len(marks) != min(i, 1) {
			t.Errorf("attempt %d is marked with %v", i+1, marks)
		}
	}
}

func TestUnsealIsNotRepeatedBlindly(t *testing.T) {
	cluster := newFakeCluster(t)
	unsure := cluster.node(func(context.Context, call) (any, error) {
		return nil, refusal(codes.Unknown, "unknown", "the leader was lost")
	})
	other := cluster.node(func(context.Context, call) (any, error) { return &conclavev1.UnsealResponse{}, nil })
	_, err := cluster.client(client.Config{}, unsure, other).Sys().Unseal(t.Context(), &conclavev1.UnsealRequest{})
	if !errors.Is(err, client.ErrUnknown) || len(other.seen()) != 0 {
		t.Errorf("got %v, and %d calls at the other node", err, len(other.seen()))
	}
}

func TestOutcomeStaysUnknownWhenTimeRunsOut(t *testing.T) {
	cluster := newFakeCluster(t)
	received := make(chan struct{}, 1)
	node := cluster.node(func(ctx context.Context, _ call) (any, error) {
		received <- struct{}{}
		<-ctx.Done()
		return nil, ctx.Err()
	})
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-received
		cancel()
	}()
	_, err := cluster.client(client.Config{}, node).KV("").Put(ctx, "a", client.Bytes(nil))
	if !errors.Is(err, client.ErrUnknown) || !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	dead := cluster.node(nil)
	dead.server.Stop()
	ctx, cancel = context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err = cluster.client(client.Config{}, dead).KV("").Put(ctx, "a", client.Bytes(nil))
	if !errors.Is(err, client.ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), dead.address) {
		t.Errorf("a write that never left: got %v", err)
	}
}

func TestSealedClusterIsAwaited(t *testing.T) {
	cluster := newFakeCluster(t)
	var open atomic.Bool
	node := cluster.node(func(context.Context, call) (any, error) {
		if !open.Load() {
			return nil, refusal(codes.Unavailable, "sealed", "the cluster is sealed")
		}
		return object(1, `{}`), nil
	})
	done := make(chan error, 1)
	go func() {
		_, err := cluster.client(client.Config{}, node).KV("").Get(t.Context(), "a")
		done <- err
	}()
	testwait.Eventually(t, func() error {
		if n := len(node.seen()); n < 3 {
			return fmt.Errorf("%d attempts", n)
		}
		return nil
	})
	open.Store(true)
	if err := <-done; err != nil {
		t.Error(err)
	}

	open.Store(false)
	_, err := cluster.client(client.Config{FailFast: true}, node).KV("").Get(t.Context(), "a")
	if !errors.Is(err, client.ErrSealed) {
		t.Errorf("FailFast: got %v", err)
	}
}

func TestWritesFollowTheLeader(t *testing.T) {
	cluster := newFakeCluster(t)
	leader := cluster.node(func(context.Context, call) (any, error) { return put(1), nil })
	var hint atomic.Value
	hint.Store(leader.address)
	follower := cluster.node(func(ctx context.Context, c call) (any, error) {
		if c.Method == conclavev1.KV_Get_FullMethodName {
			return object(1, `{}`), nil
		}
		return put(1), grpc.SetHeader(ctx, metadata.Pairs("conclave-leader", hint.Load().(string)))
	})
	kv := cluster.client(client.Config{}, follower).KV("")
	write := func() {
		t.Helper()
		if _, err := kv.Put(t.Context(), "a", client.Bytes(nil)); err != nil {
			t.Fatal(err)
		}
	}
	testwait.Eventually(t, func() error {
		if write(); len(leader.seen()) == 0 {
			return errors.New("the leader got no write")
		}
		return nil
	})
	if _, err := kv.Get(t.Context(), "a"); err != nil || follower.seen()[len(follower.seen())-1].Method != conclavev1.KV_Get_FullMethodName {
		t.Error("reads stay where they are")
	}

	unreachable, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer unreachable.Close()
	hint.Store(unreachable.Addr().String())
	leader.server.Stop()
	for range 3 {
		write()
	}
}

func TestCallsReturnHome(t *testing.T) {
	cluster := newFakeCluster(t)
	var open atomic.Bool
	home := cluster.node(func(context.Context, call) (any, error) {
		if !open.Load() {
			return nil, refusal(codes.Unavailable, "sealed", "the node is sealed")
		}
		return object(1, `{}`), nil
	})
	other := cluster.node(func(context.Context, call) (any, error) { return object(1, `{}`), nil })
	c := cluster.client(client.Config{}, home, other)
	get := func() {
		t.Helper()
		if _, err := c.KV("").Get(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
	}
	get()
	open.Store(true)
	if get(); len(home.seen()) != 1 || len(other.seen()) != 2 {
		t.Errorf("calls do not stay away: %d at home, %d elsewhere", len(home.seen()), len(other.seen()))
	}
	c.LetTimePass()
	testwait.Eventually(t, func() error {
		if get(); len(home.seen()) != 2 {
			return errors.New("calls do not come back")
		}
		return nil
	})
}

func TestOnlyNodesOfTheClusterAreTrusted(t *testing.T) {
	cluster, foreign := newFakeCluster(t), newFakeCluster(t)
	answer := func(context.Context, call) (any, error) { return object(1, `{}`), nil }
	for name, node := range map[string]*fakeNode{
		"not of this cluster": foreign.node(answer),
		"not that of a node":  cluster.nodeAs(ca.Subject{Role: ca.Operator, Name: "eve"}, answer),
	} {
		_, err := cluster.client(client.Config{FailFast: true, Token: "t0ken"}, node).KV("").Get(t.Context(), "a")
		if !errors.Is(err, client.ErrUnavailable) || !strings.Contains(err.Error(), name) || len(node.seen()) != 0 {
			t.Errorf("want %q, got %v", name, err)
		}
	}
	_, err := cluster.client(client.Config{FailFast: true, Cluster: "c2"}, cluster.node(answer)).KV("").Get(t.Context(), "a")
	if err == nil || !strings.Contains(err.Error(), "another cluster") {
		t.Errorf("another cluster id: got %v", err)
	}
}

func TestRenewedCertificateIsTakenUp(t *testing.T) {
	cluster := newFakeCluster(t)
	dir := t.TempDir()
	certificate, keyFile := filepath.Join(dir, "cert"), filepath.Join(dir, "key")
	issue := func(name string) {
		c, k := cluster.identity(ca.Subject{Role: ca.Client, Name: name})
		if err := errors.Join(os.WriteFile(certificate, c, 0o600), os.WriteFile(keyFile, k, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	issue("old")
	var expired atomic.Bool
	node := cluster.node(func(ctx context.Context, _ call) (any, error) {
		if expired.Load() && peerName(ctx) == "old" {
			return nil, refusal(codes.Unauthenticated, "unauthenticated", "the certificate has expired")
		}
		return object(1, `{}`), nil
	})
	clearEnvironment(t)
	if err := os.WriteFile(filepath.Join(dir, "ca"), cluster.pem(), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("CONCLAVE_ADDR", node.address)
	t.Setenv("CONCLAVE_CACERT", filepath.Join(dir, "ca"))
	t.Setenv("CONCLAVE_CLIENT_CERT", certificate)
	t.Setenv("CONCLAVE_CLIENT_KEY", keyFile)
	config, err := client.FromEnvironment()
	if err != nil {
		t.Fatal(err)
	}
	c, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	get := func() error {
		_, err := c.KV("").Get(t.Context(), "a")
		return err
	}
	if err := get(); err != nil {
		t.Fatal(err)
	}
	expired.Store(true)
	if err := get(); !errors.Is(err, client.ErrUnauthenticated) {
		t.Errorf("with the old certificate: got %v", err)
	}
	issue("new")
	if err := get(); err != nil {
		t.Errorf("with the new certificate: %v", err)
	}
}

// Each node has a connection of its own, which began with the certificate of its time.
func TestRenewedCertificateIsTakenUpAtEachNode(t *testing.T) {
	cluster := newFakeCluster(t)
	var renewed, down atomic.Bool
	answer := func(ctx context.Context) (any, error) {
		if renewed.Load() && peerName(ctx) == "old" {
			return nil, refusal(codes.Unauthenticated, "unauthenticated", "the certificate is of a former authority")
		}
		return object(1, `{}`), nil
	}
	first := cluster.node(func(ctx context.Context, _ call) (any, error) {
		if down.Load() && !renewed.Load() {
			return nil, refusal(codes.Unavailable, "unavailable", "no leader")
		}
		return answer(ctx)
	})
	second := cluster.node(func(ctx context.Context, _ call) (any, error) {
		if peerName(ctx) == "new" {
			return nil, refusal(codes.Unavailable, "unavailable", "no leader")
		}
		return answer(ctx)
	})
	certificate := map[bool][2][]byte{}
	for now, name := range map[bool]string{false: "old", true: "new"} {
		c, k := cluster.identity(ca.Subject{Role: ca.Client, Name: name})
		certificate[now] = [2][]byte{c, k}
	}
	c := cluster.client(client.Config{Identity: func() ([]byte, []byte, error) {
		now := certificate[renewed.Load()]
		return now[0], now[1], nil
	}}, first, second)
	for range 2 { // at the first node, and then at the second
		if _, err := c.KV("").Get(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
		down.Store(true)
	}
	renewed.Store(true)
	if _, err := c.KV("").Get(t.Context(), "a"); err != nil {
		t.Errorf("with a new certificate: %v", err)
	}
}

func TestClosedClientSaysSo(t *testing.T) {
	cluster := newFakeCluster(t)
	c := cluster.client(client.Config{}, cluster.node(nil))
	if err := errors.Join(c.Close(), c.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := c.KV("").Get(t.Context(), "a"); !errors.Is(err, client.ErrCanceled) {
		t.Errorf("got %v", err)
	}
}

func TestNewReportsAllProblems(t *testing.T) {
	_, err := client.New(client.Config{Addresses: []string{"a:b:c"}, CA: []byte("x"), Key: []byte("k")})
	for _, want := range []string{"CA", "a:b:c", "certificate and its key"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q is missing in: %v", want, err)
		}
	}
}

// encoding/json replaces bytes that are no UTF-8, so a password in another encoding was stored as
// another one.
func TestTextIsNotAltered(t *testing.T) {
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
	fields := map[string]any{"a": "\ufffd", "b": json.RawMessage(`"\ufffd"`), "c": []byte(latin)}
	if _, err := kv.Put(t.Context(), "a", client.Object(fields)); err != nil {
		t.Error(err)
	}
}

// A list that was worked out, such as all versions but the last three, may be empty. To the cluster
// that means the newest version.
func TestNoVersionIsNotTheNewest(t *testing.T) {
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
}

func errorOf[T any](_ T, err error) error { return err }
