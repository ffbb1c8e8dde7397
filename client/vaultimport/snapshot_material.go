package vaultimport

import (
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// The limits of a request with material. Its JSON is larger than the bytes counted here.
const (
	materialBatch = 200
	materialBytes = 256 << 10
)

// transfer sends the credentials and certificates of a snapshot. The cluster keeps their ledger.
type transfer struct {
	*importer
	// earlier has the keys that earlier runs imported.
	earlier map[string]bool
	// lostTokens has the accessors of the tokens that this run cannot import.
	lostTokens map[string]bool
	skipped    tally

	batch []*conclavev1.ImportItem
	size  int
}

func (i *importer) material(ctx context.Context) error {
	t := &transfer{importer: i, earlier: map[string]bool{}, lostTokens: map[string]bool{}, skipped: tally{}}
	defer t.skipped.report(i)
	i.authorities = map[string]bool{}
	gone, err := t.findRemoved(ctx)
	if err != nil {
		return err
	}
	// A new issuer or key can have the name of a removed one.
	if err := t.remove(ctx, gone, "issuers", "keys"); err != nil {
		return err
	}
	for _, item := range i.Snapshot.contents.Items {
		if err := t.add(ctx, item); err != nil {
			return err
		}
	}
	if err := t.flush(ctx); err != nil {
		return err
	}
	return t.remove(ctx, gone, slices.Sorted(maps.Keys(gone))...)
}

// kindOf returns what the report counts a key as. The key of a removed item is all that is known
// about it.
func kindOf(key string) string {
	switch first, _, _ := strings.Cut(key, "/"); {
	case first == "cubbyhole":
		return "secrets"
	case strings.HasPrefix(key, "sys/leases/"):
		return "leases"
	}
	return map[string]string{
		"accessors": "tokens", "wrapping": "tokens", "secret-id": "secret_ids", "entity": "enrollments", "key": "keys", "issuer": "issuers", "cert": "certificates",
	}[path.Base(path.Dir(key))]
}

func (t *transfer) covers(key string) bool { return t.inScope(strings.TrimPrefix(key, "sys/leases/")) }

// findRemoved returns the keys of earlier runs that the snapshot lacks, by kind.
func (t *transfer) findRemoved(ctx context.Context) (map[string][]string, error) {
	current, gone := map[string]bool{}, map[string][]string{}
	for _, item := range t.Snapshot.contents.Items {
		current[item.Key] = true
	}
	for after := ""; ; {
		page := new(conclavev1.NameList)
		if err := t.ledger.call(ctx, "list", "/material", &conclavev1.NamesRequest{After: after, Limit: ledgerBatch}, page); err != nil {
			return nil, err
		}
		for _, key := range page.Keys {
			if t.earlier[key] = true; !current[key] && t.covers(key) {
				gone[kindOf(key)] = append(gone[kindOf(key)], key)
			}
		}
		if after = page.GetNextAfter(); after == "" {
			return gone, nil
		}
	}
}

// remove handles some kinds of removed items, and deletes them from the map.
func (t *transfer) remove(ctx context.Context, gone map[string][]string, kinds ...string) error {
	var keys []string
	for _, kind := range kinds {
		keys = append(keys, gone[kind]...)
		delete(gone, kind)
	}
	if !t.Prune {
		for _, key := range keys {
			t.skipped.add(key, "it has expired or was removed at the source, or it needs --tokens: run the import with --prune to remove it")
		}
		return nil
	}
	for some := range slices.Chunk(keys, materialBatch) {
		if err := t.send(ctx, &conclavev1.ImportMaterialRequest{Remove: some}); err != nil {
			return err
		}
	}
	return nil
}

// add queues an item. A batch has one kind, so the items that the next kind refers to are settled.
func (t *transfer) add(ctx context.Context, item *conclavev1.ImportItem) error {
	if !t.covers(item.Key) {
		return nil
	}
	size := proto.Size(item)
	if n := len(t.batch); n == materialBatch || n > 0 && (t.size+size > materialBytes || kindOf(t.batch[0].Key) != kindOf(item.Key)) {
		if err := t.flush(ctx); err != nil {
			return err
		}
	}
	if m := t.methods[item.Mount]; m != nil && m.stays != "" {
		t.skip(item.Key, m.stays)
		return nil
	}
	item = proto.CloneOf(item)
	if missing := t.attach(item); missing != "" {
		t.skip(item.Key, missing+" is not imported: fix what is reported for it, and run the import again")
		return nil
	}
	t.batch, t.size = append(t.batch, item), t.size+size
	return nil
}

// attach gives an item the cluster's IDs. It names what the item needs and the cluster lacks.
func (t *transfer) attach(item *conclavev1.ImportItem) (missing string) {
	owner := ""
	switch {
	case item.Mount != "" && !t.receives(item.Mount):
		return item.Mount
	case item.Token != nil:
		return t.attachToken(item.Token)
	case item.Cubbyhole != nil && t.lostTokens[item.Cubbyhole.Accessor]:
		return "its token"
	case item.Enrollment != nil:
		e := item.Enrollment
		if e.MethodId, e.EntityId = t.mfaMethods[e.MethodId], t.entities[e.EntityId]; e.MethodId == "" || e.EntityId == "" {
			return "its entity or MFA method"
		}
	case item.SecretId != nil:
		owner = item.Mount + "/role/" + item.SecretId.Role
	case item.SigningKey != nil:
		if _, compared := t.met.Load(item.Key); compared || item.SigningKey.Name != "default" { // every cluster has that key
			owner = item.Key
		}
	case item.Lease != nil:
		if t.lostTokens[item.Lease.TokenAccessor] || len(t.Mounts) > 0 { // its account must still be removed
			item.Lease.TokenAccessor = ""
		}
	}
	if owner == "" || t.settled(owner) {
		return ""
	}
	return owner
}

func (t *transfer) attachToken(token *conclavev1.ImportToken) (missing string) {
	if name := t.absentOf(token.Policies); name != "" {
		return "the policy " + name
	}
	if t.lostTokens[token.ParentAccessor] {
		return "its parent"
	}
	if token.EntityId != "" {
		if token.EntityId = t.entities[token.EntityId]; token.EntityId == "" {
			return "its entity"
		}
	}
	return ""
}

func (t *transfer) skip(key, reason string) {
	if t.skipped.add(key, reason); t.earlier[key] {
		t.incomplete() // the earlier copy may allow what the source no longer does
	} else if kindOf(key) == "tokens" {
		t.lostTokens[path.Base(key)] = true
	}
}

func (t *transfer) flush(ctx context.Context) error {
	items := t.batch
	if t.batch, t.size = nil, 0; len(items) == 0 {
		return nil
	}
	if t.Progress != nil {
		t.Progress(items[0].Key)
	}
	return t.send(ctx, &conclavev1.ImportMaterialRequest{Items: items, Update: t.Update})
}

func (t *transfer) send(ctx context.Context, request *conclavev1.ImportMaterialRequest) error {
	request.Run, request.DryRun = t.ledger.run, t.DryRun
	response := new(conclavev1.ImportMaterialResponse)
	if err := t.ledger.call(ctx, "write", "/material", request, response); err != nil {
		return err
	}
	counters := map[string]func(string, int){"created": t.copied, "updated": t.updated, "unchanged": t.present, "removed": t.removed}
	for _, r := range response.Results {
		switch kind, count := kindOf(r.Key), counters[r.Outcome]; {
		case count != nil:
			if count(kind, 1); kind == "issuers" || kind == "keys" {
				t.authorities[r.Key] = r.Outcome != "removed"
			}
		case r.Outcome == "ended":
			t.remark(r.Key, "it was revoked or deleted here, so it is not imported again")
		case r.Outcome == "outdated":
			t.skipped.add(r.Key, "it has changed at the source: run the import with --update")
		case r.Outcome == "conflict":
			t.skipped.add(r.Key, r.Reason)
		default:
			t.skip(r.Key, r.Reason)
		}
	}
	return nil
}
