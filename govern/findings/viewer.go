package findings

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var (
	errSudo      = fault.New(fault.Denied, `permission denied: this requires the sudo capability on "sys/findings"`)
	errNoFinding = fault.New(fault.NotFound, "there is no such finding; see 'conclave findings list'")
)

// HasSudo reports whether the caller may see every place and every match in the request's
// namespace.
func HasSudo(ctx context.Context, now time.Time) bool { return webhook.SeesFindings(ctx, now) }

// viewer decides what the caller of a request sees of a finding.
type viewer struct {
	*Store
	view   *state.View
	caller *access.Caller
	from   string // the path from the caller's namespace to this one
	now    time.Time
	sudo   bool
	stated *closures // empty without sudo
}

func (s *Store) viewerOf(ctx context.Context, call *engine.Call) (w *viewer, err error) {
	w = &viewer{s, state.Whole(call.Tx).View, access.CallerOf(ctx), access.CalledBy(ctx).From, call.Now, HasSudo(ctx, call.Now), new(closures)}
	if w.sudo {
		w.stated, err = loadClosures(w.view)
	}
	return w, err
}

func (w *viewer) seesPlaces(source *peerv1.FindingSourceRecord) bool {
	return w.sudo || owns(w.caller, source)
}

// mayRead reports whether the caller can read the value of a credential now.
func (w *viewer) mayRead(key string) bool {
	m, path, name := w.locate(w.view, key)
	if m == nil || m.Engine.Revealing() == nil {
		return false
	}
	route := m.Engine.Revealing()
	rest, revealed := strings.CutPrefix(name, route.Reveals.Record)
	r := w.Mounts.Request(w.view, w.from, path+"/"+route.Path(rest), policy.Read, w.now)
	return revealed && r.Target.Route == route && w.Guard.MayRead(w.caller, "", r) == nil
}

// describe returns what the caller may know of a finding. It returns nil if the finding would have
// expired but for a match that the caller may not know.
func (w *viewer) describe(f *finding, source *peerv1.FindingSourceRecord) *conclavev1.Finding {
	out := &conclavev1.Finding{
		Id: f.id, Class: f.Class, Owner: ownerLabel(source), FirstSeen: stamp(f.FirstSeen), LastSeen: stamp(f.LastSeen), Removed: stamp(f.Removed),
	}
	known := w.known(f)
	closure := w.statement(f, known)
	if w.seesPlaces(source) {
		out.Source, out.Kind, out.Target, out.Place, out.Acceptance = f.Source, f.Kind, f.Target, f.Place, f.Acceptance
		out.Closure = closure
	}
	for _, m := range known {
		out.Matches = append(out.Matches, w.describeMatch(m))
	}
	if out.State, out.Leak = f.stateWith(known, w.now), f.leakWith(known, closure); w.sudo {
		out.State, out.Leak, out.MoreMatches, out.NotCompared = f.state(w.now), f.leak(w.stated), f.MoreMatches, f.notCompared()
	}
	if w.seesPlaces(source) {
		if out.Accounts = f.Accounts; out.Leak != leakClosed {
			out.OpenAccounts = f.openAccounts(known)
		}
	}
	retained := out.Leak == leakOpen || f.Closure.GetAllPlaces()
	if out.State == stateGone && f.isPastRetention(w.now) && !retained {
		return nil
	}
	if out.State == stateGone && !w.sudo && len(known) == 0 { // gone would say that it is not live
		out.State = stateOpen
	}
	return out
}

// statement returns the statement for a finding, unless the caller may know that it is void.
func (w *viewer) statement(f *finding, known []*match) *conclavev1.FindingClosure {
	if w.sudo || !f.isWithin(f.Closure) {
		return w.stated.of(f)
	}
	if slices.ContainsFunc(known, func(m *match) bool { return m.Live || w.wasLiveAfter(m, f.Closure.Time.AsTime()) }) {
		return nil
	}
	closure := proto.CloneOf(f.Closure)
	closure.Finding = f.id
	return closure
}

// known returns the matches that the caller may know.
func (w *viewer) known(f *finding) []*match {
	return slices.DeleteFunc(slices.Clone(f.Matches), func(m *match) bool { return !w.sudo && (m.KeyPair || !w.mayRead(m.Key)) })
}

func (w *viewer) describeMatch(m *match) *conclavev1.FindingMatch {
	out := &conclavev1.FindingMatch{Field: m.Field, Version: m.Version, Live: m.Live, ValidElsewhere: m.ValidElsewhere, KeyPair: m.KeyPair}
	if m.ReplacedAt != nil && !m.Live && w.mayRead(m.Key) { // they can be fields of the secret
		out.ReplacedAt = m.ReplacedAt
	}
	if isToken(m.Key) {
		out.TokenAccessor = token.AccessorOf(m.Key)
	} else if access.IsCertificate(m.Key) {
		out.Path = certificatesPath + access.FirstSerial(m.Key, nil)
	} else if at, path, name := w.locate(w.view, m.Key); at != nil {
		out.Path = path + "/" + name
	}
	return out
}

func stamp(seconds int64) *timestamppb.Timestamp {
	if seconds == 0 {
		return nil
	}
	return &timestamppb.Timestamp{Seconds: seconds}
}
