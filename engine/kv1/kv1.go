// Package kv1 is version 1 of Vault's key-value engine: a JSON object at each path, and nothing
// else. It is there for clients that were written for it; new mounts are better of the type kv,
// which keeps versions and metadata.
package kv1

import (
	"cmp"
	"context"
	"encoding/json"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/span"
)

// usualTTL is what Vault tells readers of an object that has no ttl.
const usualTTL = 32 * 24 * time.Hour

// Engine returns the engine for mounts of type "kv-v1".
func Engine() engine.Engine {
	write := engine.Handle(engine.Write, "*", "write an object", put).Accepts(schema.Is(schema.Data("", "The keys and values of the secret."))).
		Affecting(impact.Change|impact.Destroy, "{path}")
	write.Exists = func(call *engine.Call) (bool, error) {
		_, ok, err := call.Tx.Get(call.Path)
		return ok, err
	}
	return engine.Engine{
		Type:        "kv-v1",
		Summary:     "unversioned key-value secrets",
		Records:     engine.Declare(engine.RestoreSecret, "*"),
		Restorer:    restorer(),
		Credentials: credentials(),
		Routes: []engine.Route{
			engine.Handle(engine.Read, "*", "read an object", get).Shaped(engine.Shape{Encode: func(m proto.Message) ([]byte, error) {
				return m.(*conclavev1.Kv1Object).Object, nil
			}}).Returns(schema.Is(schema.Data("", "The keys and values of the secret."))).Revealing(engine.Credential{}).Affecting(impact.Reveal, "{path}").
				Disclosing("Returns a KV v1 secret. A share replaces the capability."),
			write,
			engine.Handle(engine.Delete, "*", "delete an object", remove).Freeing().Affecting(impact.Destroy, "{path}"),
			engine.Handle(engine.List, "*", "list names", list).Affecting(impact.Describe, "{path}"),
			engine.Handle(engine.Scan, "*", "list names recursively", scan).Affecting(impact.Describe, "{path}"),
		},
	}
}

func get(_ context.Context, call *engine.Call, _ *conclavev1.Kv1ReadRequest) (*conclavev1.Kv1Object, error) {
	r, ok, err := call.Tx.Get(call.Path)
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, engine.ErrNoSecret
	}
	return &conclavev1.Kv1Object{Object: r.Value, LeaseDuration: uint64(ttl(r.Value, cmp.Or(call.Options.DefaultTTL, usualTTL)) / time.Second)}, nil
}

// ttl is how often the writer wants the object to be read again, by its field "ttl", or "lease" in
// old ones.
func ttl(object []byte, usual time.Duration) time.Duration {
	var fields struct{ TTL, Lease any }
	if json.Unmarshal(object, &fields) != nil {
		return usual
	}
	for _, value := range []any{fields.TTL, fields.Lease} {
		switch v := value.(type) {
		case float64:
			if v > 0 && v < float64(1<<32) {
				return time.Duration(v) * time.Second
			}
		case string:
			if n, ok := span.Seconds(strings.TrimSpace(v)); ok && n >= 0 && n < 1<<32 {
				return time.Duration(n) * time.Second
			}
		}
	}
	return usual
}

func put(_ context.Context, call *engine.Call, in *conclavev1.Json) (*conclavev1.Kv1Empty, error) {
	if err := engine.CheckData(call.Path, in.Object); err != nil {
		return nil, err
	}
	call.Tx.Put(call.Path, &engine.Record{Index: engine.Index{Version: 1}, Value: in.Object})
	return new(conclavev1.Kv1Empty), nil
}

func remove(_ context.Context, call *engine.Call, _ *conclavev1.Kv1ReadRequest) (*conclavev1.Kv1Empty, error) {
	_, ok, err := call.Tx.Get(call.Path)
	if ok {
		call.Tx.Delete(call.Path)
	}
	return new(conclavev1.Kv1Empty), err
}

func list(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	return engine.ListNames(in, engine.Names(call.Tx, call.Path, in.After)), nil
}

func scan(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	return engine.ListNames(in, engine.Below(call.Tx, call.Path, in.After)), nil
}
