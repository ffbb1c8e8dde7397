// Package cubbyhole keeps what belongs to one token and ends with it.
package cubbyhole

import (
	"context"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/quota"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Store is the engine of cubbyholes. Make it with New.
type Store struct{ tokens *token.Store }

// New returns a store.
func New(tokens *token.Store) *Store { return &Store{tokens} }

// cubbyholesPrefix holds a folder for each token that nobody else can name, and that ends with the
// token.
const cubbyholesPrefix = state.CubbyholesPrefix

func (s *Store) cubbyholeEngine() *engine.Engine {
	return &engine.Engine{
		Type: "cubbyhole", Summary: "private storage for each token, deleted when the token expires or is revoked",
		Routes: []engine.Route{
			engine.Handle(engine.Read, "*", "read an object", readCubby).Accepts(none).Returns(data).Affecting(impact.Reveal).
				Disclosing("Returns an object from the token's own cubbyhole."),
			engine.Handle(engine.Write, "*", "write an object", s.writeCubby).Accepts(data).Returns(none).Affecting(impact.Change),
			engine.Handle(engine.Delete, "*", "delete an object", deleteCubby).Accepts(none).Returns(none).Affecting(impact.Destroy),
			engine.Handle(engine.List, "*", "list objects", listCubby).Affecting(impact.Describe),
		},
	}
}

var recordKinds = engine.Declare(engine.RestoreNever, state.CubbyholesPrefix+"*")

// Domain has the mount of cubbyholes.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{
		Records: recordKinds,
		Mounts:  map[string]*engine.Engine{"cubbyhole": s.cubbyholeEngine()},
		Tidy:    []domain.Search{{Job: "tidy", Every: 2 * time.Second, Find: s.garbage, WhileHeld: true}},
	}
}

// cubby is the folder of the caller's token. It lies in the namespace of the token, wherever the
// call is.
func cubby(ctx context.Context, call *engine.Call) (engine.Tx, error) {
	home, prefix, err := cubbyOf(access.CallerOf(ctx), call)
	if err != nil {
		return nil, err
	}
	return home.Below(prefix), nil
}

func cubbyOf(caller *access.Caller, call *engine.Call) (home *state.Tx, prefix string, err error) {
	if caller == nil || caller.Token == nil || caller.Record == "" {
		return nil, "", fault.New(fault.Precondition, "the cubbyhole requires a token, and the caller has none")
	}
	return caller.Home(state.Whole(call.Tx)), cubbyholesPrefix + token.AccessorOf(caller.Record) + "/", nil
}

func readCubby(ctx context.Context, call *engine.Call, _ *conclavev1.Json) (*conclavev1.Json, error) {
	folder, err := cubby(ctx, call)
	if err != nil {
		return nil, err
	}
	r, ok, err := folder.Get(call.Path)
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, fault.New(fault.NotFound, "no value at this cubbyhole path")
	}
	return &conclavev1.Json{Object: r.Value}, nil
}

func (s *Store) writeCubby(ctx context.Context, call *engine.Call, in *conclavev1.Json) (*conclavev1.Json, error) {
	caller := access.CallerOf(ctx)
	home, prefix, err := cubbyOf(caller, call)
	if err != nil {
		return nil, err
	}
	if err := engine.CheckData(call.Path, in.Object); err != nil {
		return nil, err
	}
	return new(conclavev1.Json), quota.Hold(home, call.Now, s.tokens.Payer(home.Root(), caller), prefix+call.Path, &engine.Record{Value: in.Object})
}

func deleteCubby(ctx context.Context, call *engine.Call, _ *conclavev1.Json) (*conclavev1.Json, error) {
	folder, err := cubby(ctx, call)
	if err != nil {
		return nil, err
	}
	folder.Delete(call.Path)
	return new(conclavev1.Json), nil
}

func listCubby(ctx context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	folder, err := cubby(ctx, call)
	if err != nil {
		return nil, err
	}
	return engine.ListNames(in, engine.Names(folder, call.Path, in.After)), nil
}

// garbage finds cubbyholes whose token is gone.
func (s *Store) garbage(v *state.View, _ time.Time) (found []string) {
	for path := range v.Scan(cubbyholesPrefix, "") {
		accessor, _, _ := strings.Cut(strings.TrimPrefix(path, cubbyholesPrefix), "/")
		if v.Index(token.Prefix+accessor) == nil {
			found = append(found, path)
		}
	}
	return found
}

// The schemas of a stored object, and of no input or response.
var (
	data = schema.Is(schema.Data("", "The keys and values of the secret."))
	none = schema.Is(schema.Fields())
)
