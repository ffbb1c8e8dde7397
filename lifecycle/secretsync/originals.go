package secretsync

import (
	"cmp"
	"context"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	maxOriginals = 500
	maxListed    = 1000
)

func (s *Store) copyRoutes() []engine.Route {
	forget := engine.Handle(engine.Delete, "copies/+", "forget a copy that was deleted in its store", forgetCopy).WithAccess(impact.Neutral)
	forget.Sudo = true
	return []engine.Route{
		engine.Handle(engine.Read, "copies", "list the copies of secrets in other stores", listCopies),
		engine.Handle(engine.Write, "copies/imported", "record the originals of imported secrets", s.recordOriginals).WithAccess(impact.Neutral),
		forget,
	}
}

func listCopies(_ context.Context, call *engine.Call, in *conclavev1.SecretCopiesRequest) (*conclavev1.SecretCopies, error) {
	out, limit := new(conclavev1.SecretCopies), int(min(cmp.Or(in.Limit, maxListed), maxListed))
	v := state.Whole(call.Tx).View
	if in.Sync != "" && v.Index(copies.SyncsPrefix+in.Sync) == nil {
		return nil, errNone
	}
	for c, err := range copies.Select(v, in) {
		if err != nil {
			return nil, err
		}
		if len(out.Copies) == limit {
			out.NextAfter = new(out.Copies[limit-1].Id)
			break
		}
		out.Copies = append(out.Copies, c)
	}
	return out, nil
}

func (s *Store) recordOriginals(ctx context.Context, call *engine.Call, in *conclavev1.ImportedOriginals) (*conclavev1.Nothing, error) {
	switch {
	case kinds[in.Store] == nil && in.Store != "kubernetes":
		return nil, invalid("store must be one of aws, azure, infisical, kubernetes")
	case in.Location == "":
		return nil, invalid("location is required")
	case len(in.Originals) > maxOriginals:
		return nil, invalid("a request can record at most %d originals", maxOriginals)
	}
	tx := state.Whole(call.Tx)
	if err := engine.CheckLine("location", in.Location, 2048); err != nil {
		return nil, err
	}
	for _, o := range in.Originals {
		key, err := s.importedSecret(ctx, call, o)
		if err != nil {
			return nil, err
		}
		err = recordOriginal(tx, copies.New(&peerv1.CopyRecord{
			Key: key, Store: in.Store, Location: strings.TrimRight(in.Location, "/"), Name: o.Name, Field: o.Field, Binary: o.Binary,
			Exists: true, RemoteId: o.Id, RemoteVersion: o.Version, Version: tx.View.Index(key).Version, Written: call.Now.Unix(),
		}))
		if err != nil {
			return nil, err
		}
	}
	return new(conclavev1.Nothing), nil
}

// importedSecret validates an original, and returns the key of its secret.
func (s *Store) importedSecret(ctx context.Context, call *engine.Call, o *conclavev1.ImportedOriginals_Original) (key string, err error) {
	for _, text := range []string{o.Path, o.Name, o.Id, o.Version, o.Field} {
		if err := engine.CheckLine("each field of an original", text, 2048); err != nil {
			return "", err
		}
	}
	v := state.Whole(call.Tx).View
	m, name := s.Mounts.Of(v, o.Path)
	if !isKV(m) || o.Name == "" {
		return "", invalid("each original needs a name and the path of a KV secret")
	}
	x, path := v.Index(m.Prefix+name), strings.TrimSuffix(o.Path, name)+m.Engine.Credentials.Changes(name)
	granted := access.CallerOf(ctx).ACL.Capabilities(access.CalledBy(ctx).From+path, call.Now, cmp.Or(x, new(engine.Index)).Environment)
	switch {
	case granted&(policy.Create|policy.Update) == 0:
		return "", fault.New(fault.Denied, "permission denied: recording an original requires the create or update capability on %q", path)
	case x == nil:
		return "", fault.New(fault.NotFound, "there is no secret at %q; import it first", o.Path)
	}
	return m.Prefix + name, nil
}

// recordOriginal leaves alone an original that is unchanged, or that a sync has written to. One
// without a version only fills a gap in the records.
func recordOriginal(tx *state.Tx, r copies.Record) error {
	before, err := copies.Load(tx, r.ID)
	known := before.Exists && (r.RemoteVersion == before.RemoteVersion || r.RemoteVersion == "")
	if err != nil || known || before.Sync != "" && (before.Owner != "" || before.Unsettled != 0) {
		return err
	}
	if r.RemoteVersion == "" {
		r.Version = 0
	}
	r.WasUnmanaged = true
	if before.Sync != "" { // it stays in conflict until the take-over is repeated
		r.Sync, r.State, r.Detail, r.Position = before.Sync, before.State, before.Detail, before.Position
	}
	return r.Save(tx)
}

func forgetCopy(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	tx := state.Whole(call.Tx)
	r, err := copies.Load(tx, call.Path)
	if err != nil || r.Key == "" {
		return nil, cmp.Or(err, error(fault.New(fault.NotFound, "there is no copy with this ID; see 'conclave sync copies'")))
	}
	if status, _ := r.Status(tx.View); status == copies.Current || status == copies.Pending {
		return nil, fault.New(fault.Precondition, "the sync %s keeps this copy current; delete the secret, or remove the sync", r.Sync)
	}
	call.Audit("copy", r.Place())
	if tx.Delete(copies.Prefix + r.ID); r.Sync == "" {
		return in, nil
	}
	y, err := load(tx, r.Sync)
	if err != nil {
		return nil, err
	}
	y.freeName(tx, r)
	return in, y.restart(tx)
}
