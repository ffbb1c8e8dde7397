package snapshot

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// versioned is where engines with versions have the newest one.
const versioned = "data/*"

// secret brings a single secret back: with all its versions if it is gone, and otherwise what the
// archive has as its newest version.
func (b *bringing) secret(ctx context.Context, root *state.View) error {
	from := root
	for name := range strings.SplitSeq(b.request.Namespace, "/") {
		if name == "" {
			continue
		}
		record, err := state.Read(from.Begin(false), state.NamespacesPrefix+name, new(peerv1.NamespaceRecord))
		if err != nil {
			return err
		}
		in, open := root.In(record.Id)
		if record.Id == "" || !open {
			return fault.New(fault.NotFound, "the archive has no open namespace %s", b.request.Namespace)
		}
		from = in
	}
	entry, path, err := mountIn(from, b.request.Secret)
	if err != nil {
		return err
	}
	if path == "" || strings.HasPrefix(path, engine.Private) || from.RevisionOf(entry.Id+"/"+path) == 0 {
		return fault.New(fault.NotFound, "the archive has no secret %s", b.request.Secret)
	}
	now, err := b.at(b.request.Namespace)
	if err != nil {
		return err
	}
	m, at := b.mounts.Of(now, b.request.Secret)
	if m == nil || !m.Secrets() || !m.Engine.Reads(entry.Mount.Type) || at != path {
		return fault.New(fault.Precondition, "there is no mount %s of the type %s now; 'conclave mount enable' makes one", entry.Mount.Path, entry.Mount.Type)
	}
	there := now.RevisionOf(m.Prefix+path) != 0
	b.out.Missing, b.out.Different = 1, 0
	if there {
		b.out.Missing, b.out.Different = 0, 1
	}
	i := slices.IndexFunc(m.Engine.Routes, func(r engine.Route) bool { return r.Verb == engine.Read && r.Pattern == versioned })
	if !there || i < 0 {
		w := &writer{bringing: b, from: from, path: b.request.Namespace}
		if err := w.whole(ctx, now, entry.Id+"/", m.Prefix, path); err != nil {
			return err
		}
		return w.flush(ctx)
	}
	call := &engine.Call{Path: path, Now: b.host.Node().Now(), Tx: from.Begin(false).Below(entry.Id + "/")}
	answer, err := m.Engine.Routes[i].Handle(ctx, call, &conclavev1.GetRequest{Path: path})
	if err != nil {
		return fault.Wrap(err, fault.KindOf(err), "in the archive: %s", fault.From(err).Msg)
	}
	b.out.Records = 1
	if b.request.Verify {
		return nil
	}
	value := proto.CloneOf(answer.(*conclavev1.GetResponse).Value)
	return b.request.Do(ctx, b.request.Namespace, engine.Write, entry.Mount.Path+"/data/"+path, &conclavev1.PutRequest{Path: path, Value: value})
}

// mountIn finds the mount of an archive that a path lies in. The router would keep what it sees,
// and take it for the state of this cluster.
func mountIn(v *state.View, path string) (entry *peerv1.MountTable_Entry, inside string, err error) {
	table, err := state.Read(v.Begin(false), mount.TablePath, new(peerv1.MountTable))
	if err != nil {
		return nil, "", err
	}
	for _, e := range table.Entries {
		if rest, in := strings.CutPrefix(path, e.Mount.Path+"/"); in && !isMethod(e) {
			return e, rest, nil
		}
	}
	return nil, "", fault.New(fault.NotFound, "the archive has no mount that %s could lie in", path)
}
