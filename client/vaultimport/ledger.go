package vaultimport

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

type record = conclavev1.ImportRecord

// The notes of a record.
const (
	// noteFound marks an item that the cluster already had. It is listed, but never changed.
	noteFound = "found"
	// noteID is the cluster's ID of an item whose path has the source's ID.
	noteID = "id"
	// noteInitial marks the mount that has replaced the initial mount of the cluster.
	noteInitial = "initial"
	// noteName is the path in reports, if it is not that of the record.
	noteName = "name"
)

// ledgerBatch is the most records that the cluster accepts in a request.
const ledgerBatch = 500

// ledger is the cluster's memory of the imports from one source. A nil ledger remembers nothing.
type ledger struct {
	to *client.Client
	// path is that of the source's routes. The run is empty in a dry run, which stores nothing.
	path, run string

	flushing sync.Mutex
	failed   error

	mu      sync.Mutex
	records map[string]*record
	// unsaved has nil for a record to remove.
	unsaved map[string]*record
}

func loadLedger(ctx context.Context, to *client.Client, source string) (*ledger, error) {
	l := &ledger{to: to, path: "sys/imports/" + source, records: map[string]*record{}, unsaved: map[string]*record{}}
	for after := ""; ; {
		page := new(conclavev1.ImportRecords)
		if err := l.call(ctx, "list", "/records", &conclavev1.NamesRequest{After: after, Limit: ledgerBatch}, page); err != nil {
			return nil, err
		}
		for _, r := range page.Records {
			l.records[r.Path] = r
		}
		if after = page.GetNextAfter(); after == "" {
			return l, nil
		}
	}
}

// call sends a request to a route of the source. Both messages can be nil.
func (l *ledger) call(ctx context.Context, verb, route string, in, out proto.Message) error {
	input, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(in)
	if err != nil {
		return err
	}
	data, err := l.to.Call(ctx, verb, l.path+route, json.RawMessage(input))
	if err != nil || out == nil || len(data) == 0 {
		return err
	}
	return protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(data, out)
}

func (l *ledger) get(path string) *record {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.records[path]
}

// matching returns records in the order of their paths.
func (l *ledger) matching(match func(*record) bool) []*record {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	all := slices.Collect(maps.Values(l.records))
	l.mu.Unlock()
	all = slices.DeleteFunc(all, func(r *record) bool { return !match(r) })
	slices.SortFunc(all, func(a, b *record) int { return strings.Compare(a.Path, b.Path) })
	return all
}

// set stores a record with the next flush. Nil removes it.
func (l *ledger) set(path string, r *record) {
	if l == nil || l.run == "" {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.unsaved[path], l.records[path] = r, r; r == nil {
		delete(l.records, path)
	}
}

// flush returns when everything that was set before is stored. Concurrent callers share a request.
func (l *ledger) flush(ctx context.Context) error {
	if l == nil {
		return nil
	}
	ctx, cancel := outlasting(ctx)
	defer cancel()
	l.flushing.Lock()
	defer l.flushing.Unlock()
	l.mu.Lock()
	unsaved := l.unsaved
	l.unsaved = map[string]*record{}
	l.mu.Unlock()
	for paths := range slices.Chunk(slices.Sorted(maps.Keys(unsaved)), ledgerBatch) {
		request := &conclavev1.ImportRecordsRequest{Run: l.run}
		for _, path := range paths {
			if r := unsaved[path]; r != nil {
				request.Records = append(request.Records, r)
			} else {
				request.Remove = append(request.Remove, path)
			}
		}
		if l.failed == nil {
			l.failed = l.call(ctx, "write", "/records", request, nil)
		}
	}
	return l.failed
}

// outlasting returns a context that is canceled a few seconds after its parent, so that an
// interrupted run still records what it wrote.
func outlasting(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(parent))
	stop := context.AfterFunc(parent, func() { time.AfterFunc(10*time.Second, cancel) })
	return ctx, func() { stop(); cancel() }
}

// compare asks the cluster, which never returns its digests.
func (l *ledger) compare(ctx context.Context, now *record) (sameSource, sameWritten bool, err error) {
	out := new(conclavev1.ImportCompareResponse)
	if err = l.flush(ctx); err == nil {
		err = l.call(ctx, "write", "/compare", &conclavev1.ImportCompareRequest{Records: []*record{now}}, out)
	}
	return slices.Contains(out.SameSource, true), slices.Contains(out.SameWritten, true), err
}

func digest(content any) string {
	sum := sha256.Sum256(canonical(asJSON(content)))
	return hex.EncodeToString(sum[:])
}

func asJSON(v any) json.RawMessage {
	text, _ := json.Marshal(v) // all callers pass data that came from JSON
	return text
}

// owned reports whether an import wrote the item.
func owned(r *record) bool { return r != nil && r.Notes[noteFound] == "" }

func nameOf(r *record) string { return cmp.Or(r.Notes[noteName], r.Path) }

// placeOf returns the item's path in the cluster.
func placeOf(r *record) string {
	if id := r.Notes[noteID]; id != "" {
		return r.Path[:strings.LastIndexByte(r.Path, '/')+1] + id
	}
	return r.Path
}
