package evidence

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/govern/evidence/packs"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// partsPrefix has the ZIP files, as ID/NUMBER. The index of a part has the time of its write.
	partsPrefix = "core/evidence/parts/"
	partSize    = 1 << 20
	// fencePath is written with each new pack, so that concurrent ones get different numbers.
	fencePath = "core/evidence/fence"

	// The state is in memory, so it has the files of only the newest packs.
	keptFiles, keptBytes = 32, evidencepack.MaxSize
	keptRecords          = 1000
)

func partPath(id string, number uint32) string {
	return fmt.Sprintf("%s%s/%d", partsPrefix, id, number)
}

func (s *Store) storeParts(ctx context.Context, id string, archive []byte) (parts uint32, err error) {
	for part := range slices.Chunk(archive, partSize) {
		_, err := domain.Change(ctx, s.Host, func(tx *state.Tx) error {
			tx.Put(partPath(id, parts), &engine.Record{Index: engine.Index{Description: evidencepack.Stamp(s.Host.Node().Now())}, Value: part})
			return nil
		})
		if err != nil {
			return 0, err
		}
		parts++
	}
	return parts, nil
}

// abandonedParts finds the parts of packs that have expired, or whose creation has failed.
func abandonedParts(v *state.View, now time.Time) (found []string) {
	for path, x := range v.Scan(partsPrefix, "") {
		id, _, _ := strings.Cut(path[len(partsPrefix):], "/")
		if written, _ := time.Parse(time.RFC3339, x.Description); v.RevisionOf(packs.Prefix+id) == 0 && now.Sub(written) > time.Hour {
			found = append(found, path)
		}
	}
	return found
}

// publish buffers the record of a pack whose parts are stored, and drops the oldest files.
func (s *Store) publish(tx *state.Tx, now time.Time, r *record) error {
	tx.Guard(fencePath)
	tx.Put(fencePath, new(engine.Record))
	earlier, err := packs.All(tx.View)
	if err != nil {
		return err
	}
	size := int(r.Pack.Size)
	for i, old := range earlier {
		r.Sequence = max(r.Sequence, old.Sequence+1)
		if size += int(old.Pack.Size); old.Pack.Parts > 0 && (i+1 >= keptFiles || size > keptBytes) {
			if err := dropFile(tx, old); err != nil {
				return err
			}
		}
		if i+1 >= keptRecords {
			tx.Delete(packs.Prefix + old.Pack.Id)
		}
	}
	unmet := 0
	for _, it := range r.Pack.Items {
		if it.Result == evidencepack.NotMet || it.Result == evidencepack.NoEvidence {
			unmet++
		}
	}
	event := map[string]any{"pack": r.Pack.Id, "framework": r.Pack.Framework, "by": r.Pack.Author, "unmet_items": strconv.Itoa(unmet)}
	return cmp.Or(save(tx, r), s.Host.Raise(tx, now, "evidence.created", event))
}

func dropFile(tx *state.Tx, r *record) error {
	for number := range r.Pack.Parts {
		tx.Delete(partPath(r.Pack.Id, number))
	}
	tx.Guard(packs.Prefix + r.Pack.Id) // against a sign-off meanwhile
	r.Pack.Parts = 0
	return save(tx, r)
}

func save(tx *state.Tx, r *record) error {
	return state.Write(tx, packs.Prefix+r.Pack.Id, r, r.Pack.Created.AsTime().Add(journal.Retention).Unix())
}

func load(call *engine.Call) (*record, error) {
	r, err := state.Read(state.Whole(call.Tx), packs.Prefix+call.Param("id"), new(record))
	if err == nil && r.Pack == nil {
		return nil, fault.New(fault.NotFound, "there is no such evidence pack; see 'conclave evidence list'")
	}
	return r, err
}

func readPack(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.EvidencePack, error) {
	r, err := load(call)
	return r.GetPack(), err
}

func listPacks(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.EvidencePacks, error) {
	all, err := packs.All(state.Whole(call.Tx).View)
	out := new(conclavev1.EvidencePacks)
	all, out.NextAfter = engine.Page(all, in.After, in.Limit, func(r *record) string { return fmt.Sprintf("%016x", ^r.Sequence) })
	for _, r := range all {
		if r.Pack.SignOff != nil {
			r.Pack.SignOff.Statement = ""
		}
		out.Packs = append(out.Packs, r.Pack)
	}
	return out, err
}

func readPart(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.EvidencePart, error) {
	r, err := load(call)
	if err != nil {
		return nil, err
	}
	part, ok, err := state.Whole(call.Tx).Get(partsPrefix + r.Pack.Id + "/" + call.Param("number"))
	switch {
	case err != nil:
		return nil, err
	case r.Pack.Parts == 0:
		return nil, fault.New(fault.NotFound, "the cluster no longer has this file: it keeps the newest %d packs, up to %d MiB", keptFiles, keptBytes>>20)
	case !ok:
		return nil, fault.New(fault.NotFound, "the pack has the parts 0 to %d", r.Pack.Parts-1)
	}
	return &conclavev1.EvidencePart{Data: part.Value}, nil
}
