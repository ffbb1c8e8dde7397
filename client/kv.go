package client

import (
	"context"
	"iter"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// KV reads and writes the versioned secrets of one mount. Paths are relative to it, such as
// "app/db".
type KV struct {
	mount   string
	rpc     conclavev1.KVClient
	cluster *Client
	either  *anyVersion // of AnyKV
}

// Put writes a new version:
//
//	kv.Put(ctx, "app/db", client.Object(map[string]string{"user": "app", "password": p}), client.SetOwner("payments"))
func (k *KV) Put(ctx context.Context, path string, value Value, options ...PutOption) (Version, error) {
	request, err := k.putRequest(path, value, options)
	if err != nil {
		return Version{}, err
	}
	r, err := k.rpc.Put(ctx, request)
	if err != nil {
		return Version{}, err
	}
	return writtenOf(r), nil
}

func (k *KV) putRequest(path string, value Value, options []PutOption) (*conclavev1.PutRequest, error) {
	if value.err != nil {
		return nil, value.err
	}
	request := &conclavev1.PutRequest{Mount: k.mount, Path: path, Value: value.proto()}
	for _, option := range options {
		option.put(request)
	}
	return request, nil
}

// Patch merges fields into the newest version and writes the result as a new one (RFC 7396: a null
// removes its field).
func (k *KV) Patch(ctx context.Context, path string, fields any, check ...CheckAndSet) (Version, error) {
	request, err := k.patchRequest(path, fields, check)
	if err != nil {
		return Version{}, err
	}
	r, err := k.rpc.Patch(ctx, request)
	if err != nil {
		return Version{}, err
	}
	return writtenOf(r), nil
}

func (k *KV) patchRequest(path string, fields any, check []CheckAndSet) (*conclavev1.PatchRequest, error) {
	value := Object(fields)
	if value.err != nil {
		return nil, value.err
	}
	request := &conclavev1.PatchRequest{Mount: k.mount, Path: path, MergePatch: value.data}
	for _, c := range check {
		request.CheckAndSet = (*uint32)(&c)
	}
	return request, nil
}

// Get returns the newest version.
func (k *KV) Get(ctx context.Context, path string) (*Secret, error) {
	return k.GetVersion(ctx, path, 0)
}

// GetVersion returns one version; 0 means the newest.
func (k *KV) GetVersion(ctx context.Context, path string, version uint32) (*Secret, error) {
	return k.get(ctx, &conclavev1.GetRequest{Mount: k.mount, Path: path, Version: version})
}

func (k *KV) get(ctx context.Context, request *conclavev1.GetRequest) (*Secret, error) {
	ctx, age := notingAge(ctx)
	r, err := k.rpc.Get(ctx, request)
	if err != nil {
		return nil, err
	}
	s := k.newSecret(request.Path, r)
	s.Age = age()
	return s, nil
}

// Stage is a value of a secret that is rotated.
type Stage string

// The stages. While a rotation sets a new value at its target, that may take the current or the
// pending one. The previous value goes on for programs that have not read the current one yet.
const (
	Current  Stage = "current"
	Pending  Stage = "pending"
	Previous Stage = "previous"
)

// GetStage returns the version at a stage.
func (k *KV) GetStage(ctx context.Context, path string, stage Stage) (*Secret, error) {
	return k.get(ctx, &conclavev1.GetRequest{Mount: k.mount, Path: path, Stage: string(stage)})
}

// Delete hides the newest version. Undelete brings it back.
//
// It takes other versions as well, but means the newest if there are none in the list: name them
// with DeleteVersions.
func (k *KV) Delete(ctx context.Context, path string, versions ...uint32) error {
	_, err := k.rpc.Delete(ctx, &conclavev1.VersionsRequest{Mount: k.mount, Path: path, Versions: versions})
	return err
}

// DeleteVersions hides versions, of which there must be one at least. UndeleteVersions brings them
// back.
func (k *KV) DeleteVersions(ctx context.Context, path string, versions []uint32) error {
	request, err := k.named(path, versions)
	if err == nil {
		_, err = k.rpc.Delete(ctx, request)
	}
	return err
}

// named is for calls that are about certain versions. To the cluster an empty list is the newest.
func (k *KV) named(path string, versions []uint32) (*conclavev1.VersionsRequest, error) {
	if len(versions) == 0 {
		return nil, invalid("no version of %s was specified; nothing was changed", path)
	}
	return &conclavev1.VersionsRequest{Mount: k.mount, Path: path, Versions: versions}, nil
}

// Undelete brings back the newest version.
//
// It takes other versions as well, but means the newest if there are none in the list: name them
// with UndeleteVersions.
func (k *KV) Undelete(ctx context.Context, path string, versions ...uint32) error {
	_, err := k.rpc.Undelete(ctx, &conclavev1.VersionsRequest{Mount: k.mount, Path: path, Versions: versions})
	return err
}

// UndeleteVersions brings back deleted versions, of which there must be one at least.
func (k *KV) UndeleteVersions(ctx context.Context, path string, versions []uint32) error {
	request, err := k.named(path, versions)
	if err == nil {
		_, err = k.rpc.Undelete(ctx, request)
	}
	return err
}

// DestroyVersions removes the values of versions for good. There must be one version at least.
func (k *KV) DestroyVersions(ctx context.Context, path string, versions []uint32) error {
	request, err := k.named(path, versions)
	if err == nil {
		_, err = k.rpc.Destroy(ctx, request)
	}
	return err
}

// Purge removes a secret with all its versions and metadata.
func (k *KV) Purge(ctx context.Context, path string) error {
	_, err := k.rpc.Purge(ctx, &conclavev1.PurgeRequest{Mount: k.mount, Path: path})
	return err
}

// Description is what is known of a secret and its versions, without any value.
type Description struct {
	Path string `json:"path"`
	Metadata
	Current  uint32    `json:"current_version"`
	Created  time.Time `json:"created,omitzero"`
	Updated  time.Time `json:"updated,omitzero"`
	Versions []Version `json:"versions"`
}

// Describe returns a secret's metadata and versions.
func (k *KV) Describe(ctx context.Context, path string) (*Description, error) {
	r, err := k.rpc.ReadMetadata(ctx, &conclavev1.ReadMetadataRequest{Mount: k.mount, Path: path})
	if err != nil {
		return nil, err
	}
	d := &Description{Path: path, Current: r.GetCurrentVersion(), Created: moment(r.GetCreated()), Updated: moment(r.GetUpdated())}
	d.from(r.GetMetadata())
	for _, v := range r.GetVersions() {
		d.Versions = append(d.Versions, versionOf(v))
	}
	return d, nil
}

// SetMetadata changes fields of a secret's metadata and keeps the others.
func (k *KV) SetMetadata(ctx context.Context, path string, fields ...SetMetadata) error {
	_, err := k.WriteMetadata(ctx, path, fields...)
	return err
}

// WriteMetadata is SetMetadata with a warning if a label contradicts the directory of an app.
func (k *KV) WriteMetadata(ctx context.Context, path string, fields ...SetMetadata) (warning string, err error) {
	metadata := new(conclavev1.Metadata)
	for _, set := range fields {
		set(metadata)
	}
	r, err := k.rpc.WriteMetadata(ctx, &conclavev1.WriteMetadataRequest{Mount: k.mount, Path: path, Metadata: metadata})
	return r.GetWarning(), err
}

// Entry is a secret or folder in a listing.
type Entry struct {
	// Name is relative to the folder that was listed; folders end with a slash.
	Name    string `json:"name"`
	Version uint32 `json:"version,omitempty"`
	// Deleted says that the newest version is deleted or destroyed.
	Deleted  bool     `json:"deleted,omitempty"`
	Metadata Metadata `json:"metadata,omitzero"`
}

// List yields the names in a folder in order; "" is the whole mount. It fetches page by page and
// ends with the first error.
func (k *KV) List(ctx context.Context, folder string) iter.Seq2[Entry, error] {
	return k.list(ctx, &conclavev1.ListRequest{Mount: k.mount, Prefix: folder})
}

// ListAll is List with the secrets of all folders below, instead of the folders.
func (k *KV) ListAll(ctx context.Context, folder string) iter.Seq2[Entry, error] {
	return k.list(ctx, &conclavev1.ListRequest{Mount: k.mount, Prefix: folder, Recursive: true})
}

func (k *KV) list(ctx context.Context, request *conclavev1.ListRequest) iter.Seq2[Entry, error] {
	return pages(func(after string) (*conclavev1.ListResponse, error) {
		request.After = after
		return k.rpc.List(ctx, request)
	})
}

// Query selects secrets. What is set must match; an empty Query selects all.
type Query struct {
	// Folder is where to look, with everything below it.
	Folder string
	// Contains is a part of the path, in any case of letters.
	Contains    string
	Class       Class
	Owner       string
	Environment string
	Sensitivity string
	// ExpiresBefore selects secrets that stop to work by then.
	ExpiresBefore time.Time
}

// Search yields the secrets that a query selects, in the order of their paths, which are relative
// to the query's folder.
func (k *KV) Search(ctx context.Context, query Query) iter.Seq2[Entry, error] {
	request := &conclavev1.SearchRequest{Mount: k.mount, Prefix: query.Folder, Contains: query.Contains, Metadata: query.metadata()}
	return pages(func(after string) (*conclavev1.ListResponse, error) {
		request.After = after
		return k.rpc.Search(ctx, request)
	})
}

func (q *Query) metadata() *conclavev1.Metadata {
	m := new(conclavev1.Metadata)
	if q.Class != "" {
		m.Class = new(q.Class.proto())
	}
	for field, text := range map[**string]string{&m.Owner: q.Owner, &m.Environment: q.Environment, &m.Sensitivity: q.Sensitivity} {
		if text != "" {
			*field = &text
		}
	}
	if !q.ExpiresBefore.IsZero() {
		m.Expires = timestamppb.New(q.ExpiresBefore)
	}
	return m
}

func pages(fetch func(after string) (*conclavev1.ListResponse, error)) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		for after := ""; ; {
			page, err := fetch(after)
			if err != nil {
				yield(Entry{}, err)
				return
			}
			for _, e := range page.GetEntries() {
				entry := Entry{Name: e.GetName(), Version: e.GetCurrentVersion(), Deleted: e.GetDeleted()}
				entry.Metadata.from(e.GetMetadata())
				if !yield(entry, nil) {
					return
				}
			}
			if after = page.GetNextAfter(); after == "" {
				return
			}
		}
	}
}
