package faketest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/transport/status"
)

// subscriptions is the service Subscriptions on a store. It follows no targets, because no KV
// request can write a reference.
type subscriptions struct{ store *store }

func (s subscriptions) Subscribe(in *conclavev1.SubscribeRequest, out grpc.ServerStreamingServer[conclavev1.SubscribeResponse]) error {
	for {
		updates, changed := s.refresh(out.Context(), in.Secrets)
		if err := out.Send(&conclavev1.SubscribeResponse{Updates: updates}); err != nil {
			return err
		}
		select {
		case <-changed:
		case <-out.Context().Done():
			return nil
		}
	}
}

// refresh returns the secrets that the client lacks, all from one state, and records their tags.
func (s subscriptions) refresh(ctx context.Context, all []*conclavev1.SubscribedSecret) (updates []*conclavev1.SecretUpdate, changed <-chan struct{}) {
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	for _, x := range all {
		if u := s.read(ctx, x); !bytes.Equal(u.Tag, x.Tag) {
			x.Tag, updates = u.Tag, append(updates, u)
		}
	}
	return updates, s.store.changed
}

func (s subscriptions) read(ctx context.Context, x *conclavev1.SubscribedSecret) *conclavev1.SecretUpdate {
	mount, rest, _ := strings.Cut(x.Path, "/")
	name, isData := reference.NameInMount(rest, x.ApiPath)
	u := &conclavev1.SecretUpdate{Path: x.Path, ApiPath: x.ApiPath, Mount: mount, MountType: "kv", ReadPath: mount + "/data/" + name}
	if !isData {
		u.ReadPath, u.NotPushed = x.Path, true
	} else if value, err := s.store.run(ctx, get(&conclavev1.GetRequest{Mount: mount, Path: name}), nil); err != nil {
		u.Error = status.Detail(err)
	} else {
		u.Secret = value.(*conclavev1.GetResponse)
	}
	encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(u) // Send reports the same failure
	tag := sha256.Sum256(encoded)
	u.Tag = tag[:]
	return u
}
