package kv

import (
	"context"
	"encoding/json"
	"iter"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// subkeys answers {"subkeys": {"user": null}, "metadata": {...}}.
func subkeys(ctx context.Context, call *engine.Call, in *conclavev1.SubkeysRequest) (*conclavev1.Json, error) {
	r, err := get(ctx, call, &conclavev1.GetRequest{Version: in.Version})
	if err != nil {
		return nil, err
	}
	if r.Value.GetObject() == nil {
		return nil, fault.New(fault.Precondition, "this version is raw bytes and has no fields")
	}
	var fields map[string]any
	if json.Unmarshal(r.Value.GetObject(), &fields) != nil {
		return nil, errDamaged
	}
	if call.ForeignAPI { // its read has them as fields
		if err := checkNoSets(r); err != nil {
			return nil, err
		}
		references, _ := reference.Split(r.References)
		for _, x := range references {
			fields[x.Name] = nil
		}
	}
	strip(fields, in.Depth)
	keys, err := json.Marshal(fields)
	if err != nil {
		return nil, err
	}
	b := append([]byte(`{"subkeys":`), keys...)
	b = appendVersion(append(b, `,"metadata":`...), r.Version, r.Metadata.GetCustomMetadata())
	return &conclavev1.Json{Object: append(b, '}')}, nil
}

// strip puts null in the place of each value that is no object with fields, and of all objects at
// the given depth, 0 for none.
func strip(fields map[string]any, depth uint32) {
	for name, value := range fields {
		if inner, _ := value.(map[string]any); len(inner) == 0 || depth == 1 {
			fields[name] = nil
		} else {
			strip(inner, max(depth, 1)-1)
		}
	}
}

// listDetailed answers {"keys": [...], "key_info": {"db": {...}}}, with all that is known of each
// secret besides its value.
func listDetailed(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.Json, error) {
	return detailed(call, in, engine.Names(call.Tx, call.Path, in.After))
}

func scanDetailed(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.Json, error) {
	return detailed(call, in, engine.Below(call.Tx, call.Path, in.After))
}

func detailed(call *engine.Call, in *conclavev1.NamesRequest, names iter.Seq2[string, *engine.Index]) (*conclavev1.Json, error) {
	folder := call.Path
	if folder != "" {
		folder += "/"
	}
	keys, info := []string{}, map[string]*metadataForm{}
	out := map[string]any{"key_info": info}
	for name, x := range names {
		if in.Limit > 0 && int64(len(keys)) == in.Limit {
			out["next_after"] = keys[len(keys)-1]
			break
		}
		if keys = append(keys, name); x != nil {
			r, ok, err := call.Tx.Get(folder + name)
			if err != nil {
				return nil, err
			}
			if ok {
				var s secret
				if err := s.open(call.Tx, r.Value); err != nil {
					return nil, err
				}
				about, err := s.about(&r.Index)
				if err != nil {
					return nil, err
				}
				info[name] = formOf(about)
			}
		}
	}
	out["keys"] = keys
	text, err := json.Marshal(out)
	return &conclavev1.Json{Object: text}, err
}
