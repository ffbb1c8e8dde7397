package faketest

import (
	"context"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/transport/status"
)

// secrets is the service KV on a store.
type secrets struct{ store *store }

func get(in *conclavev1.GetRequest) op { return op{engine.Read, in.Mount, "data", in.Path, in} }
func put(in *conclavev1.PutRequest) op { return op{engine.Write, in.Mount, "data", in.Path, in} }

func patch(in *conclavev1.PatchRequest) op { return op{engine.Patch, in.Mount, "data", in.Path, in} }

func purge(in *conclavev1.PurgeRequest) op {
	return op{engine.Delete, in.Mount, "metadata", in.Path, in}
}

func remove(in *conclavev1.VersionsRequest) op {
	if len(in.Versions) == 0 {
		return op{engine.Delete, in.Mount, "data", in.Path, in}
	}
	return op{engine.Write, in.Mount, "delete", in.Path, in}
}

func one[Out proto.Message](ctx context.Context, s secrets, o op) (out Out, err error) {
	answers, err := s.store.do(ctx, o)
	if err != nil {
		return out, status.Of(err)
	}
	return answers[0].(Out), nil
}

func (s secrets) Put(ctx context.Context, in *conclavev1.PutRequest) (*conclavev1.PutResponse, error) {
	return one[*conclavev1.PutResponse](ctx, s, put(in))
}

func (s secrets) Patch(ctx context.Context, in *conclavev1.PatchRequest) (*conclavev1.PutResponse, error) {
	return one[*conclavev1.PutResponse](ctx, s, patch(in))
}

func (s secrets) Get(ctx context.Context, in *conclavev1.GetRequest) (*conclavev1.GetResponse, error) {
	return one[*conclavev1.GetResponse](ctx, s, get(in))
}

func (s secrets) Delete(ctx context.Context, in *conclavev1.VersionsRequest) (*conclavev1.VersionsResponse, error) {
	return one[*conclavev1.VersionsResponse](ctx, s, remove(in))
}

func (s secrets) Undelete(ctx context.Context, in *conclavev1.VersionsRequest) (*conclavev1.VersionsResponse, error) {
	return one[*conclavev1.VersionsResponse](ctx, s, op{engine.Write, in.Mount, "undelete", in.Path, in})
}

func (s secrets) Destroy(ctx context.Context, in *conclavev1.VersionsRequest) (*conclavev1.VersionsResponse, error) {
	return one[*conclavev1.VersionsResponse](ctx, s, op{engine.Write, in.Mount, "destroy", in.Path, in})
}

func (s secrets) ReadMetadata(ctx context.Context, in *conclavev1.ReadMetadataRequest) (*conclavev1.ReadMetadataResponse, error) {
	return one[*conclavev1.ReadMetadataResponse](ctx, s, op{engine.Read, in.Mount, "metadata", in.Path, in})
}

func (s secrets) WriteMetadata(ctx context.Context, in *conclavev1.WriteMetadataRequest) (*conclavev1.WriteMetadataResponse, error) {
	return one[*conclavev1.WriteMetadataResponse](ctx, s, op{engine.Write, in.Mount, "metadata", in.Path, in})
}

func (s secrets) Purge(ctx context.Context, in *conclavev1.PurgeRequest) (*conclavev1.PurgeResponse, error) {
	return one[*conclavev1.PurgeResponse](ctx, s, purge(in))
}

func (s secrets) List(ctx context.Context, in *conclavev1.ListRequest) (*conclavev1.ListResponse, error) {
	return one[*conclavev1.ListResponse](ctx, s, op{engine.List, in.Mount, "metadata", in.Prefix, in})
}

func (s secrets) Search(ctx context.Context, in *conclavev1.SearchRequest) (*conclavev1.ListResponse, error) {
	return one[*conclavev1.ListResponse](ctx, s, op{engine.List, in.Mount, "search", in.Prefix, in})
}

func (s secrets) BatchGet(ctx context.Context, in *conclavev1.BatchGetRequest) (*conclavev1.BatchGetResponse, error) {
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	out := new(conclavev1.BatchGetResponse)
	for _, read := range in.Reads {
		result := new(conclavev1.BatchGetResponse_Result)
		if value, err := s.store.run(ctx, get(read), nil); err != nil {
			result.Error = status.Detail(err)
		} else {
			result.Secret = value.(*conclavev1.GetResponse)
		}
		out.Results = append(out.Results, result)
	}
	return out, nil
}

func (s secrets) BatchWrite(ctx context.Context, in *conclavev1.BatchWriteRequest) (*conclavev1.BatchWriteResponse, error) {
	ops, seen := make([]op, len(in.Writes)), map[op]bool{}
	for i, w := range in.Writes {
		switch k := w.GetKind().(type) {
		case *conclavev1.BatchWriteRequest_Write_Put:
			ops[i] = put(k.Put)
		case *conclavev1.BatchWriteRequest_Write_Patch:
			ops[i] = patch(k.Patch)
		case *conclavev1.BatchWriteRequest_Write_Delete:
			ops[i] = remove(k.Delete)
		case *conclavev1.BatchWriteRequest_Write_Purge:
			ops[i] = purge(k.Purge)
		default:
			return nil, status.Of(fault.New(fault.Invalid, "write %d of the batch is empty", i+1))
		}
		at := op{mount: mountOf(ops[i].mount), kind: ops[i].kind, path: ops[i].path}
		if seen[at] {
			return nil, status.Of(fault.New(fault.Invalid, "write %d of the batch repeats the path of an earlier write", i+1))
		}
		seen[at] = true
	}
	answers, err := s.store.do(ctx, ops...)
	if err != nil {
		return nil, status.Of(err)
	}
	out := new(conclavev1.BatchWriteResponse)
	for _, answer := range answers {
		written, ok := answer.(*conclavev1.PutResponse)
		if !ok {
			written = new(conclavev1.PutResponse)
		}
		out.Results = append(out.Results, written)
	}
	return out, nil
}

func (s secrets) Watch(in *conclavev1.WatchRequest, out grpc.ServerStreamingServer[conclavev1.WatchEvent]) error {
	_, after, _ := s.store.history()
	if in.After != nil {
		if in.After.Epoch != epoch || in.After.Index > after {
			return status.Of(fault.New(fault.OutOfRange, "the fake did not issue this revision; list again"))
		}
		after = in.After.Index
	}
	if err := out.Send(&conclavev1.WatchEvent{Revision: &conclavev1.Revision{Epoch: epoch, Index: after}}); err != nil {
		return err
	}
	for {
		log, index, changed := s.store.history()
		for _, c := range log {
			if c.event.Revision.Index <= after || !watched(in, c) {
				continue
			}
			e := proto.CloneOf(c.event)
			if !in.Values {
				e.Secret = nil
			}
			if err := out.Send(e); err != nil {
				return err
			}
		}
		after = index
		select {
		case <-changed:
		case <-out.Context().Done():
			return nil
		}
	}
}

func watched(in *conclavev1.WatchRequest, c change) bool {
	if c.mount != mountOf(in.Mount) {
		return false
	}
	if in.Prefix {
		return in.Path == "" || strings.HasPrefix(c.event.Path, in.Path+"/")
	}
	return c.event.Path == in.Path
}
