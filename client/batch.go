package client

import (
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Result is one secret of BatchGet, or why it could not be read.
type Result struct {
	Secret *Secret
	Err    error
}

// BatchGet reads up to 256 secrets from one state. What fails for one secret alone stands in its
// result. If there are more than 60 MiB, the rest is read afterwards, from a later state.
func (k *KV) BatchGet(ctx context.Context, paths ...string) ([]Result, error) {
	results := make([]Result, 0, len(paths))
	for {
		some, err := k.batchGet(ctx, paths[len(results):])
		if err != nil {
			return nil, err
		}
		if results = append(results, some...); len(results) == len(paths) {
			return results, nil
		}
	}
}

// batchGet reads as many secrets, from the first on, as fit into an answer.
func (k *KV) batchGet(ctx context.Context, paths []string) ([]Result, error) {
	request := &conclavev1.BatchGetRequest{Reads: make([]*conclavev1.GetRequest, len(paths))}
	for i, path := range paths {
		request.Reads[i] = &conclavev1.GetRequest{Mount: k.mount, Path: path}
	}
	ctx, age := notingAge(ctx)
	r, err := k.rpc.BatchGet(ctx, request)
	if err != nil {
		return nil, err
	}
	if len(r.GetResults()) != len(paths) {
		return nil, &Error{Reason: ErrInternal, Message: "the node returned a different number of secrets than requested"}
	}
	results := make([]Result, len(paths))
	for i, result := range r.GetResults() {
		if e := result.GetError(); e != nil {
			if i > 0 && Reason(e.GetReason()) == ErrExhausted {
				return results[:i], nil
			}
			results[i].Err = fromAPI(e)
			continue
		}
		results[i].Secret = k.newSecret(paths[i], result.GetSecret())
		results[i].Secret.Age = age()
	}
	return results, nil
}

// Batch gathers up to 256 writes, each on its own path, that take effect together or not at all.
type Batch struct {
	writes []func(*KV) (*conclavev1.BatchWriteRequest_Write, error)
}

func (b *Batch) add(write func(*KV) (*conclavev1.BatchWriteRequest_Write, error)) *Batch {
	b.writes = append(b.writes, write)
	return b
}

// Put adds a new version.
func (b *Batch) Put(path string, value Value, options ...PutOption) *Batch {
	return b.add(func(k *KV) (*conclavev1.BatchWriteRequest_Write, error) {
		r, err := k.putRequest(path, value, options)
		return &conclavev1.BatchWriteRequest_Write{Kind: &conclavev1.BatchWriteRequest_Write_Put{Put: r}}, err
	})
}

// Patch adds a new version made of the newest one and some fields.
func (b *Batch) Patch(path string, fields any, check ...CheckAndSet) *Batch {
	return b.add(func(k *KV) (*conclavev1.BatchWriteRequest_Write, error) {
		r, err := k.patchRequest(path, fields, check)
		return &conclavev1.BatchWriteRequest_Write{Kind: &conclavev1.BatchWriteRequest_Write_Patch{Patch: r}}, err
	})
}

// DeleteVersions hides versions, of which there must be one at least.
func (b *Batch) DeleteVersions(path string, versions []uint32) *Batch {
	return b.add(func(k *KV) (*conclavev1.BatchWriteRequest_Write, error) {
		r, err := k.named(path, versions)
		return &conclavev1.BatchWriteRequest_Write{Kind: &conclavev1.BatchWriteRequest_Write_Delete{Delete: r}}, err
	})
}

// Delete hides the newest version.
//
// It takes other versions as well, but means the newest if there are none in the list: name them
// with DeleteVersions.
func (b *Batch) Delete(path string, versions ...uint32) *Batch {
	return b.add(func(k *KV) (*conclavev1.BatchWriteRequest_Write, error) {
		r := &conclavev1.VersionsRequest{Mount: k.mount, Path: path, Versions: versions}
		return &conclavev1.BatchWriteRequest_Write{Kind: &conclavev1.BatchWriteRequest_Write_Delete{Delete: r}}, nil
	})
}

// Purge removes a secret with all its versions and metadata.
func (b *Batch) Purge(path string) *Batch {
	return b.add(func(k *KV) (*conclavev1.BatchWriteRequest_Write, error) {
		r := &conclavev1.PurgeRequest{Mount: k.mount, Path: path}
		return &conclavev1.BatchWriteRequest_Write{Kind: &conclavev1.BatchWriteRequest_Write_Purge{Purge: r}}, nil
	})
}

// BatchWrite applies a batch and returns the new versions in the order of its writes; deletes and
// purges have none.
func (k *KV) BatchWrite(ctx context.Context, batch *Batch) ([]Version, error) {
	request := new(conclavev1.BatchWriteRequest)
	for _, write := range batch.writes {
		w, err := write(k)
		if err != nil {
			return nil, err
		}
		request.Writes = append(request.Writes, w)
	}
	r, err := k.rpc.BatchWrite(ctx, request)
	if err != nil {
		return nil, err
	}
	versions := make([]Version, len(r.GetResults()))
	for i, result := range r.GetResults() {
		versions[i] = versionOf(result.GetVersion())
	}
	return versions, nil
}
