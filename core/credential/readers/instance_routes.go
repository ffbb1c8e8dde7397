package readers

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/redact"
	"github.com/conclave-secrets/conclave/internal/turn"
)

const maxHost, maxAudited = 255, 4096

// ownInstance loads or starts an instance. Its key begins with the caller's identity, so a request
// cannot reach the instance of another identity.
func (s *Store) ownInstance(ctx context.Context, call *engine.Call) (in instance, caller *peerv1.Reader, err error) {
	tx := state.Whole(call.Tx)
	if access.CallerOf(ctx) == nil {
		return in, nil, access.ErrAnonymous
	}
	if err := CheckInstance(call.Path); err != nil {
		return in, nil, err
	}
	caller = s.caller(ctx, call)
	caller.Instance = call.Path
	if in, err = loadInstance(tx, keyOf(caller)); err != nil || in.Caller != nil {
		return in, caller, err
	}
	in.Caller = caller
	return in, caller, s.checkRoom(ctx, call, caller)
}

func (s *Store) checkRoom(ctx context.Context, call *engine.Call, caller *peerv1.Reader) error {
	if !isFull(state.Whole(call.Tx).View, caller) {
		return nil
	}
	// A handler can run several times for one request, but Ask runs once.
	_, err := engine.Ask(ctx, call, "instance limit", func(context.Context) (bool, error) {
		s.rejected.Inc()
		return false, errInstances
	})
	return err
}

func (s *Store) confirmInstance(ctx context.Context, call *engine.Call, request *conclavev1.ConfirmInstanceRequest) (*conclavev1.ConfirmInstanceResponse, error) {
	switch {
	case len(request.Secrets) > MaxUses:
		return nil, fault.New(fault.Invalid, "an instance can confirm at most %d secrets", MaxUses)
	case len(request.Host) > maxHost || strings.ContainsFunc(request.Host, unicode.IsControl):
		return nil, fault.New(fault.Invalid, "host must have at most %d bytes and no control characters", maxHost)
	}
	in, caller, err := s.ownInstance(ctx, call)
	if err != nil {
		return nil, err
	}
	tx, now, before := state.Whole(call.Tx), call.Now.Unix(), proto.CloneOf(in.InstanceRecord)
	if !sameCaller(in.Caller, caller) {
		if err := s.keepFormerCaller(ctx, call, in); err != nil {
			return nil, err
		}
	}
	out, listed := new(conclavev1.ConfirmInstanceResponse), map[string]bool{}
	var audited []string
	for _, x := range request.Secrets {
		secret, confirmed, err := s.confirmUse(ctx, call, in, x)
		if err != nil {
			return nil, err
		}
		if listed[secret] = true; !confirmed {
			out.Skipped = append(out.Skipped, x.GetPath())
		} else if !x.Pending {
			audited = append(audited, fmt.Sprint(x.Path, "=", x.Version))
		}
	}
	versions, _ := redact.Truncate(strings.Join(audited, ", "), maxAudited)
	call.Audit("confirmed", versions)
	for secret, u := range in.Uses {
		// A recent read may have overtaken this request.
		if !listed[secret] && (u.Confirmed || now-u.First >= seconds(RestartTime)) {
			u.Stopped = cmp.Or(u.Stopped, now)
		}
	}
	if len(in.Uses) > 2*MaxUses {
		return nil, fault.New(fault.Exhausted, "this instance has reached the limit of %d current and recent secrets; try again in a few minutes", 2*MaxUses)
	}
	caller.Host, caller.First, caller.Last = request.Host, in.Caller.First, in.Caller.Last
	in.Caller, out.CachingApps = caller, cachingApps(tx.View, in)
	in.App = AppOf(tx.View, access.CallerOf(ctx), caller.Kind)
	if err := s.takeReport(ctx, call, in, request.Program); err != nil {
		return nil, err
	}
	if !turn.IsRenewed(request.Program.GetState(), request.Program.GetHealth()) && proto.Equal(before, in.InstanceRecord) && now-caller.Last < seconds(confirmAgain) {
		return out, nil
	}
	caller.Last, in.Reported = now, now
	return out, in.save(tx)
}

// confirmUse changes nothing if the caller cannot read the secret. A program loses the grant of a
// removed reference before it stops using the target, so an earlier confirmation stays.
func (s *Store) confirmUse(ctx context.Context, call *engine.Call, in instance, x *conclavev1.ConfirmInstanceRequest_Secret) (secret string, isConfirmed bool, err error) {
	if err := engine.CheckPath(x.GetPath()); err != nil {
		return "", false, err
	}
	secret, t, err := s.secretAt(ctx, call, x.GetPath(), false)
	if fault.Is(err, fault.Denied) || fault.Is(err, fault.NotFound) {
		return secret, false, nil
	}
	if err != nil {
		return "", false, err
	}
	tx := state.Whole(call.Tx)
	u, err := in.use(tx, secret, call.Now.Unix(), call.Now)
	if err != nil {
		return "", false, err
	}
	u.Stopped, u.Unread = 0, x.Unread
	if x.Pending {
		return secret, true, nil
	}
	if checkVersion(tx.View, t, secret, x.Version) != nil { // such as one that a restore lost
		u.Version, u.Confirmed = 0, false
		return secret, false, nil
	}
	if !u.Confirmed {
		err = replaceNamed(call, secret, in.Caller)
	}
	u.Version, u.Highest, u.Confirmed = x.Version, max(u.Highest, x.Version), true
	u.Received, _ = extended(u.Received, confirmed(x.Version))
	return secret, true, err
}

// replaceNamed signs off the reader that confirmed under the instance's ID at sys/readers.
func replaceNamed(call *engine.Call, secret string, caller *peerv1.Reader) error {
	if caller.Kind != Instance {
		return nil
	}
	tx, id := state.Whole(call.Tx), namedID(caller.Id, caller.Instance)
	r, err := load(tx.View.Begin(false), secret, call.Now)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(r.Readers, func(x *peerv1.Reader) bool { return x.Id == id && x.SignedOff == 0 })
	if i < 0 {
		return nil
	}
	tx.Guard(Prefix + secret)
	r.Readers[i].SignedOff, r.Readers[i].Confirms = call.Now.Unix(), false
	return state.Write(tx, Prefix+secret, r, 0)
}

// keepFormerCaller stores a stopped copy of an instance whose token or address changes, so that
// orders still find what the former one read.
func (s *Store) keepFormerCaller(ctx context.Context, call *engine.Call, in instance) error {
	tx, former := state.Whole(call.Tx), instance{proto.CloneOf(in.InstanceRecord), in.key + "~" + state.NewID()}
	former.stop(call.Now.Unix())
	former.App, former.Program = "", nil
	for secret, u := range former.Uses {
		u.Confirmed = false
		tx.Put(linksOf(secret)+former.key, new(engine.Record))
	}
	return cmp.Or(s.checkRoom(ctx, call, in.Caller), former.save(tx))
}

// signOffInstance also stores an unknown instance, because a node may yet report its reads.
func (s *Store) signOffInstance(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.SignOffResponse, error) {
	in, _, err := s.ownInstance(ctx, call)
	if err != nil {
		return nil, err
	}
	if len(in.Uses) == 0 {
		call.Warn("no reader was signed off: your identity has no such instance that uses a secret, and only a program's own identity can sign it off")
	}
	in.stop(call.Now.Unix())
	return new(conclavev1.SignOffResponse), in.save(state.Whole(call.Tx))
}
