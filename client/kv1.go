package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// AnyKV is KV for programs that do not know whether a mount keeps versions. At a mount of version
// 1, Get, Put, Purge, List and ListAll work on objects, whose version is 0; all other calls fail
// with ErrUnversioned.
//
// It asks for the mount's version only after a call was refused, so that a token with a limited
// number of uses loses none at a mount with versions.
func (c *Client) AnyKV(mount string) *KV {
	mount = cmp.Or(mount, "secret")
	a := &anyVersion{nodes: c.nodes, cluster: c, mount: mount}
	return &KV{mount: mount, rpc: conclavev1.NewKVClient(a), cluster: c, either: a}
}

// Unversioned reports whether a call of AnyKV has found its mount to be of version 1.
func (k *KV) Unversioned() bool { return k.either != nil && k.either.unversioned.Load() }

// ErrUnversioned is the cause of a call's failure if only mounts with versions take the call.
var ErrUnversioned = errors.New("the mount is not versioned")

// anyVersion is a connection that translates the calls of KV for a mount of version 1.
type anyVersion struct {
	*nodes
	cluster     *Client
	mount       string
	unversioned atomic.Bool
}

func (a *anyVersion) Invoke(ctx context.Context, method string, in, out any, options ...grpc.CallOption) error {
	if !a.unversioned.Load() {
		err := a.nodes.Invoke(ctx, method, in, out, options...)
		if !misses(err) || !a.isVersion1(ctx) {
			return err
		}
		a.unversioned.Store(true)
	}
	switch in := in.(type) {
	case *conclavev1.GetRequest:
		if in.Version == 0 && in.Stage == "" {
			object, err := a.cluster.Call(ctx, "read", a.mount+"/"+in.Path, nil)
			out.(*conclavev1.GetResponse).Value = Value{data: object, object: true}.proto()
			return err
		}
	case *conclavev1.PutRequest:
		if object := in.Value.GetObject(); object != nil && in.CheckAndSet == nil && proto.Size(in.Metadata) == 0 {
			_, err := a.cluster.Call(ctx, "write", a.mount+"/"+in.Path, json.RawMessage(object))
			return err
		}
	case *conclavev1.PurgeRequest:
		_, err := a.cluster.Call(ctx, "delete", a.mount+"/"+in.Path, nil)
		return err
	case *conclavev1.ListRequest:
		return a.list(ctx, in, "", out.(*conclavev1.ListResponse))
	}
	return a.refusal()
}

// NewStream asks for the version first: a watch of a path that the mount lacks would wait for ever.
func (a *anyVersion) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	if a.isVersion1(ctx) {
		return nil, a.refusal()
	}
	return a.nodes.NewStream(ctx, desc, method, options...)
}

func (a *anyVersion) refusal() error {
	return &Error{Reason: ErrPrecondition, harmless: true, cause: ErrUnversioned, Message: a.mount + "/ is a KV version 1 mount: it stores whole objects, " +
		"without versions, metadata, patches or bytes; use `conclave kv copy` to copy a secret to a versioned mount"}
}

// misses reports whether an error is one that a mount of version 1 gives to the calls of KV: it
// has neither their routes nor, as a rule, policies for their paths.
func misses(err error) bool {
	return errors.Is(err, ErrDenied) || errors.Is(err, ErrUnimplemented)
}

func (a *anyVersion) isVersion1(ctx context.Context) bool {
	var mount struct {
		Path, Type string
		Options    map[string]string
	}
	text, err := a.cluster.Call(ctx, "read", "sys/internal/ui/mounts/"+a.mount, nil)
	return err == nil && json.Unmarshal(text, &mount) == nil && mount.Type == "kv" && mount.Options["version"] != "2"
}

// list answers with one page that has all names of a folder below the request's.
func (a *anyVersion) list(ctx context.Context, in *conclavev1.ListRequest, below string, out *conclavev1.ListResponse) error {
	folder := a.mount
	if in.Prefix != "" {
		folder += "/" + in.Prefix
	}
	for after, more := "", true; more; more = after != "" {
		var input any // none at first, for policies that allow no parameters
		if after != "" {
			input = map[string]string{"after": after}
		}
		text, err := a.cluster.Call(ctx, "list", strings.TrimSuffix(folder+"/"+below, "/"), input)
		if err != nil {
			return err
		}
		var page struct {
			Keys []string `json:"keys"`
			Next string   `json:"next_after"`
		}
		if err := json.Unmarshal(text, &page); err != nil {
			return err
		}
		for _, name := range page.Keys {
			if !in.Recursive || !strings.HasSuffix(name, "/") {
				out.Entries = append(out.Entries, &conclavev1.ListResponse_Entry{Name: below + name})
			} else if err := a.list(ctx, in, below+name, out); err != nil {
				return err
			}
		}
		after = page.Next
	}
	return nil
}
