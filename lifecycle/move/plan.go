package move

import (
	"context"
	"errors"
	"path"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// place is the source or the destination of a move. Its Mount is nil unless it is in a KV mount.
type place struct {
	mount.Subject
	path string
}

func (s *Store) placeOf(v *state.View, path string) place {
	m, name := s.Mounts.Of(v, path)
	if m == nil || !m.IsKV() || name == "" {
		return place{path: path}
	}
	return place{mount.Subject{View: v, Mount: m, Name: name}, path}
}

func (p place) versioned() bool { return p.Mount != nil && p.Mount.Engine.Credentials.Values != nil }

// in returns the API path of a versioned secret below an area such as "data/".
func (p place) in(area string) string { return strings.TrimSuffix(p.path, p.Name) + area + p.Name }

// plan is a move as the ordinary requests that carry it out.
type plan struct {
	store    *Store
	call     *engine.Call
	from, to place
	history  bool
	reads    []engine.ImpliedRequest
	// metadata is nil for an unversioned source.
	metadata *conclavev1.Metadata
	// readable are the versions of the source that a move deletes. Those that are copied have
	// values.
	readable, copied []uint32
	values           []*conclavev1.Value
}

// plan reads the source. With an error, the plan still has enough to authorize the caller.
func (s *Store) plan(ctx context.Context, call *engine.Call, in *conclavev1.MoveSecretRequest) (*plan, error) {
	v := state.Whole(call.Tx).View
	p := &plan{store: s, call: call, from: s.placeOf(v, in.From), to: s.placeOf(v, in.To), history: in.AllVersions}
	if p.from.versioned() {
		return p, p.readVersions(ctx)
	}
	out, err := p.read(ctx, in.From, new(conclavev1.Kv1ReadRequest))
	if err == nil {
		p.values = []*conclavev1.Value{{Kind: &conclavev1.Value_Object{Object: out.(*conclavev1.Kv1Object).Object}}}
	}
	return p, err
}

// readVersions fails if the newest version is deleted: an older value must not become current.
func (p *plan) readVersions(ctx context.Context) error {
	out, err := p.read(ctx, p.from.in("metadata/"), new(conclavev1.ReadMetadataRequest))
	if err != nil {
		return err
	}
	known := out.(*conclavev1.ReadMetadataResponse)
	for _, v := range known.Versions {
		if v.Version != known.CurrentVersion && !v.Destroyed && (v.Deleted == nil || v.Deleted.AsTime().After(p.call.Now)) {
			p.readable = append(p.readable, v.Version)
		}
	}
	p.metadata, p.readable = proto.CloneOf(known.Metadata), append(p.readable, known.CurrentVersion)
	p.metadata.Expires = nil // CopyAges sets it, unless the value states it
	if p.to.versioned() {
		if d := p.callTo(state.Whole(p.call.Tx), p.to.Mount, p.to.Name).DirectoryLabels(); d.Owner != "" {
			p.metadata.Owner, p.metadata.Environment = &d.Owner, &d.Environment
		}
	}
	if p.copied = p.readable; !p.history {
		p.copied = []uint32{known.CurrentVersion}
	}
	for _, n := range p.copied {
		out, err := p.read(ctx, p.from.in("data/"), &conclavev1.GetRequest{Version: n})
		if err != nil {
			return err
		}
		if out.(*conclavev1.GetResponse).PreviewOf != nil {
			return fault.New(fault.Precondition, "%s is a preview, and a copy would neither inherit nor expire; to remove it, see 'conclave env previews --help'", p.from.path)
		}
		if len(out.(*conclavev1.GetResponse).References) > 0 {
			return fault.New(fault.Precondition, "version %d of %s has references or files, which belong to its app; copy its variables (see %s), and set those again", n, p.from.path, p.copyCommand())
		}
		p.values = append(p.values, out.(*conclavev1.GetResponse).Value)
	}
	return nil
}

// copyCommand says how to copy variables instead. A promotion stays within a service.
func (p *plan) copyCommand() string {
	if path.Dir(path.Dir(p.from.path)) == path.Dir(path.Dir(p.to.path)) {
		return "'conclave env promote --help'"
	}
	return "'conclave env export --help' and 'conclave env import --help'"
}

func (p *plan) read(ctx context.Context, path string, input proto.Message) (_ proto.Message, err error) {
	r := engine.ImpliedRequest{Verb: engine.Read, Path: path, Input: input}
	if err = p.call.Permit(r); err == nil {
		r.Output, err = p.run(ctx, state.Whole(p.call.Tx), r)
	}
	if errors.Is(err, engine.ErrNoSecret) {
		err = fault.New(fault.NotFound, "there is no secret at %s", p.from.path)
	}
	p.reads = append(p.reads, r)
	return r.Output, err
}

// writers returns who wrote the current values of the source, and the latest time at which they
// did.
func (p *plan) writers(tx *state.Tx) (map[engine.VariableWriter]time.Time, error) {
	if !p.from.versioned() {
		return nil, nil
	}
	origins, err := p.from.Mount.Engine.Credentials.Values.VariableOrigins(p.callTo(tx, p.from.Mount, p.from.Name))
	all := map[engine.VariableWriter]time.Time{}
	for _, o := range origins {
		for _, w := range o.Writers {
			if o.Written.After(all[w]) {
				all[w] = o.Written
			}
		}
	}
	return all, err
}

// creation returns the requests for the destination. Without versions, only a read shows whether a
// secret exists.
func (p *plan) creation() (all []engine.ImpliedRequest) {
	if !p.to.versioned() {
		in := &conclavev1.Json{Object: []byte("{}")}
		if n := len(p.values); n > 0 {
			in.Object = p.values[n-1].GetObject()
		}
		return []engine.ImpliedRequest{{Verb: engine.Read, Path: p.to.path, Input: new(conclavev1.Kv1ReadRequest)}, {Verb: engine.Write, Path: p.to.path, Input: in}}
	}
	for i, value := range p.values {
		in := &conclavev1.PutRequest{Value: value, Metadata: p.metadata, CheckAndSet: new(uint32(i))}
		all = append(all, engine.ImpliedRequest{Verb: engine.Write, Path: p.to.in("data/"), Input: in})
	}
	return all
}

func (p *plan) deletion() engine.ImpliedRequest {
	if !p.from.versioned() {
		return engine.ImpliedRequest{Verb: engine.Delete, Path: p.from.path, Input: new(conclavev1.Kv1ReadRequest)}
	}
	return engine.ImpliedRequest{Verb: engine.Write, Path: p.from.in("delete/"), Input: &conclavev1.VersionsRequest{Versions: p.readable}}
}

// run calls the route of a request in a KV mount.
func (p *plan) run(ctx context.Context, tx *state.Tx, r engine.ImpliedRequest) (proto.Message, error) {
	t, found := p.store.Mounts.Resolve(tx.View, r.Verb, r.Path, func(route *engine.Route) bool { return route.Takes(r.Input) })
	if !found || !t.Mount.IsKV() {
		return nil, errNotKV(r.Path)
	}
	call := p.callTo(tx, t.Mount, t.Rest)
	call.Route = t.Route
	return t.Route.Handle(ctx, call, r.Input)
}

func (p *plan) callTo(tx *state.Tx, m *mount.Mount, name string) *engine.Call {
	call := m.Call(tx, p.call.Now)
	call.Path, call.Caller = name, p.call.Caller
	return call
}

func errNotKV(path string) error {
	return fault.New(fault.NotFound, "%s is not a path in a KV mount of this namespace; see 'conclave mount list'", path)
}
