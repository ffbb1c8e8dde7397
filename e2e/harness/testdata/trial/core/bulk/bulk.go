// Package bulk makes many records at once, as if each had been given by a call.
package bulk

import (
	"context"
	"encoding/json"
	"fmt"
	"runtime"
	"runtime/metrics"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

// New returns the domain.
func New() domain.Domain {
	return domain.Domain{Sys: engine.Administering(impact.Neutral,
		engine.Handle(engine.Write, "bulk", "make leases", write),
		engine.Handle(engine.Write, "bulk/copies/*", "copy a token or certificate 1,000 times", copies),
		engine.Handle(engine.Read, "bulk/revisions", "list records with their revisions", revisions),
		engine.Handle(engine.Write, "bulk/collect", "collect the leader's garbage, and say how many bytes are left", collect),
	)}
}

// write makes leases on the things from First on, which expire at a time in Unix seconds.
func write(ctx context.Context, call *engine.Call, in *conclavev1.Json) (*conclavev1.Nothing, error) {
	var want struct {
		Mount        string
		First, Count int
		Expires      int64
	}
	if err := json.Unmarshal(in.Object, &want); err != nil {
		return nil, err
	}
	tx := state.Whole(call.Tx)
	table, err := state.Read(tx, mount.TablePath, new(peerv1.MountTable))
	if err != nil {
		return nil, err
	}
	prefix := ""
	for _, e := range table.Entries {
		if e.Mount.Path == want.Mount {
			prefix = e.Id + "/"
		}
	}
	mount.Promise(tx)
	holder := tx.View.Holder(access.CallerOf(ctx).Record, state.HolderSelf)
	for i := want.First; i < want.First+want.Count; i++ {
		thing := fmt.Sprintf("%024d", i)
		r := &peerv1.LeaseRecord{
			Path: "for/many", Id: thing, Issued: call.Now.Unix(), Ttl: uint64(want.Expires - call.Now.Unix()), MaxTtl: 1 << 30, Renewable: true,
			End: &peerv1.Intent{Kind: "return", Subject: thing, Data: []byte(thing)},
		}
		at := mount.Leases + prefix + "for/many/" + thing
		if err := state.Write(tx, at, r, want.Expires); err != nil {
			return nil, err
		}
		written, _, err := tx.Get(at)
		if err != nil {
			return nil, err
		}
		written.Index.Owner = holder
	}
	return new(conclavev1.Nothing), nil
}

func copies(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	tx := state.Whole(call.Tx)
	_, id, _ := strings.Cut(call.Path, "/")
	for path := range tx.View.Scan("core/"+call.Path, "") {
		r, _, err := tx.Get(path)
		if err != nil {
			return nil, err
		}
		for range 1000 {
			tx.Put(strings.Replace(path, id, state.NewID(), 1), r)
		}
	}
	return new(conclavev1.Nothing), nil
}

func revisions(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.Json, error) {
	v, page := state.Whole(call.Tx).View, map[string]uint64{}
	for path := range v.Scan("", in.After) {
		if page[path] = v.RevisionOf(path); len(page) == 20_000 {
			break
		}
	}
	return engine.JSON(page)
}

func collect(context.Context, *engine.Call, *conclavev1.Nothing) (*conclavev1.Json, error) {
	runtime.GC()
	runtime.GC() // pools let go of what they hold at the second time
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	return engine.JSON(map[string]uint64{"live": live[0].Value.Uint64()})
}
