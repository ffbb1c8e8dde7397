package servers

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
)

const (
	// maxAge is as long as the cluster remembers a restore, after which orders must warn.
	maxAge    = 90 * 24 * time.Hour
	maxCaches = 1000 // of one identity in an app
)

func (r *request) settings() (*peerv1.CacheSettingsRecord, error) {
	x, err := state.Read(r.tx, readers.CacheSettingsPrefix+r.id, new(peerv1.CacheSettingsRecord))
	x.Settings = cmp.Or(x.Settings, new(conclavev1.AppCacheSettings))
	return x, err
}

func (s *Store) setCache(ctx context.Context, call *engine.Call, in *conclavev1.AppCacheSettings) (*conclavev1.AppCacheSettings, error) {
	r, err := s.begin(ctx, call)
	switch {
	case err != nil:
		return nil, err
	case r.record.App == nil:
		return nil, errNoApp
	case in.GetMaxAgeSeconds() > uint64(maxAge/time.Second):
		return nil, fault.New(fault.Invalid, "a cache can be valid for at most %s", span.String(maxAge))
	}
	x, err := r.settings()
	before := proto.CloneOf(x.Settings)
	if proto.Merge(x.Settings, in); err != nil || proto.Equal(before, x.Settings) {
		return x.Settings, err
	}
	seconds := x.Settings.GetMaxAgeSeconds()
	x.Longest, x.Created = max(x.Longest, seconds), cmp.Or(x.Created, call.Now.Unix())
	call.Audit("cache_max_age_seconds", fmt.Sprint(seconds))
	call.Audit("cache_people", fmt.Sprint(x.Settings.GetPeople()))
	return x.Settings, state.WriteIndexed(r.tx, readers.CacheSettingsPrefix+r.id, x, engine.Index{Version: uint32(min(seconds, 1))})
}

func (s *Store) checkIn(ctx context.Context, call *engine.Call, in *conclavev1.CheckInRequest) (*conclavev1.CheckInResponse, error) {
	r, err := s.begin(ctx, call)
	if err = cmp.Or(err, engine.CheckLine("host", in.Host, maxHost), readers.CheckInstance(call.Param("id"))); err != nil {
		return nil, err
	}
	reader, holder := s.Readers.Identify(ctx, call)
	own := cachesPrefix + r.id + "/" + holder + "/"
	c, err := LoadCache(r.tx, own+call.Param("id"))
	if err != nil {
		return nil, err
	}
	if len(in.Secrets) == 0 {
		if c.Cache != nil {
			r.tx.Delete(c.Record)
		}
		return new(conclavev1.CheckInResponse), nil
	}
	if in.Complete || c.Secrets == nil {
		c.Secrets = map[string]*peerv1.CacheRecord_Versions{}
	}
	out, err := r.admit(c, in.Secrets)
	if err != nil || len(out.Excluded) == len(in.Secrets) {
		return out, err
	}
	x, err := r.settings()
	switch {
	case err != nil:
		return nil, err
	case x.Settings.GetMaxAgeSeconds() == 0:
		return &conclavev1.CheckInResponse{Reason: "the app allows no cache; see --cache in 'conclave app create --help'"}, nil
	case !x.Settings.GetPeople() && (reader.Kind == readers.Person || !r.isApp()), cutoff.AdmitDelegation(r.caller) != nil:
		return &conclavev1.CheckInResponse{Reason: "the app allows no cache for this identity; see --cache-people in 'conclave app create --help'"}, nil
	case c.Cache == nil && r.tx.View.Reaches(own, maxCaches), len(c.Secrets) > 2*readers.MaxUses:
		return &conclavev1.CheckInResponse{Reason: fmt.Sprintf("an identity can have %d caches of an app, with %d secrets each", maxCaches, 2*readers.MaxUses)}, nil
	}
	out.TtlSeconds = min(x.Settings.GetMaxAgeSeconds(), r.secondsOfAccess(in.Secrets))
	// A file with an earlier, longer validity remains if this response is lost.
	expires := max(call.Now.Unix()+1+int64(out.TtlSeconds), c.Cache.GetExpires().GetSeconds())
	c.Who, reader.Who.Id = reader.Who, r.caller.ID
	c.Cache = &conclavev1.AppCache{Holder: holder, Name: reader.Name, Host: in.Host, CheckedIn: timestamppb.New(call.Now), Expires: &timestamppb.Timestamp{Seconds: expires}}
	call.Audit("host", in.Host)
	call.Audit("cache_expires", time.Unix(expires, 0).UTC().Format(time.RFC3339))
	return out, state.WriteIndexed(r.tx, c.Record, c.CacheRecord, engine.Index{GoneAt: expires})
}

// admit adds the versions that the app's setting applies to, and that the caller can read now.
// secondsOfAccess keeps a cache from outlasting the temporary role that can read it.
func (r *request) secondsOfAccess(listed []*conclavev1.CachedVersion) uint64 {
	left, from := uint64(math.MaxUint64), access.CalledBy(r.ctx).From
	for _, end := range r.caller.ACL.Expirations() {
		losesAccess := func(x *conclavev1.CachedVersion) bool {
			return r.caller.May(policy.Read, from+x.GetPath(), r.call.Now) && !r.caller.May(policy.Read, from+x.GetPath(), end)
		}
		if end.After(r.call.Now) && slices.ContainsFunc(listed, losesAccess) {
			left = min(left, max(uint64(end.Sub(r.call.Now)/time.Second), 1))
		}
	}
	return left
}

func (r *request) admit(c Cache, listed []*conclavev1.CachedVersion) (*conclavev1.CheckInResponse, error) {
	out := new(conclavev1.CheckInResponse)
	grants, err := variables.WithSets(r.tx, r.record.Grants)
	if err != nil {
		return nil, err
	}
	for _, x := range listed {
		secret, _, err := r.Readers.Readable(r.ctx, r.call, x.GetPath())
		if err == nil {
			err = r.Guard.MayRead(r.caller, "", r.read(x.Path))
		}
		if err != nil && !fault.Is(err, fault.Denied) && !fault.Is(err, fault.NotFound) {
			return nil, err
		}
		granted := slices.ContainsFunc(grants, func(g *peerv1.AppGrant) bool { return g.Path == x.Path })
		if err != nil || r.tx.View.Index(secret).Gone || !granted && !strings.HasPrefix(x.Path, r.directory()) {
			out.Excluded, out.Reason = append(out.Excluded, x.Path), "a cache contains only the app's secrets and references that can be read without approval"
			continue
		}
		if r.tx.View.Index(secret).Purge {
			out.Excluded, out.Reason = append(out.Excluded, x.Path), "a cache could outlast a preview"
			continue
		}
		v := cmp.Or(c.Secrets[secret], &peerv1.CacheRecord_Versions{Path: x.Path, Lowest: x.Version})
		v.Lowest, v.Highest, c.Secrets[secret] = min(v.Lowest, x.Version), max(v.Highest, x.Version), v
		if dead, err := r.Rollouts.IsUnfitForCache(r.tx.View, r.call.Now, secret, x.Version); err != nil {
			return nil, err
		} else if dead {
			out.Dead = append(out.Dead, x)
		}
	}
	return out, nil
}

// Cache is the record of a cache. Its field Cache is nil if there is none.
type Cache struct {
	*peerv1.CacheRecord
	Record string
}

// App returns OWNER/NAME/ENVIRONMENT.
func (c Cache) App() string {
	return strings.Join(strings.Split(c.Record[len(cachesPrefix):], "/")[:3], "/")
}

// LoadCache takes the path of a record.
func LoadCache(tx *state.Tx, record string) (Cache, error) {
	x, err := state.Read(tx, record, new(peerv1.CacheRecord))
	return Cache{x, record}, err
}

// Caches returns the caches in a namespace that have not expired.
func Caches(v *state.View, now time.Time) ([]Cache, error) { return cachesBelow(v, cachesPrefix, now) }

func cachesBelow(v *state.View, prefix string, now time.Time) (all []Cache, err error) {
	for record := range v.Scan(prefix, "") {
		c, err := LoadCache(v.Begin(false), record)
		if err != nil {
			return nil, err
		}
		if c.Cache.Expires.AsTime().After(state.VerifiedTime(v, now)) {
			all = append(all, c)
		}
	}
	return all, nil
}

func expiredCaches(v *state.View, now time.Time) (found []string) {
	for record, x := range v.Scan(cachesPrefix, "") {
		if x.GoneAt <= state.VerifiedTime(v, now).Unix() {
			found = append(found, record)
		}
	}
	return found
}

func (c Cache) message() *conclavev1.AppCache {
	for _, secret := range slices.Sorted(maps.Keys(c.Secrets)) {
		x := c.Secrets[secret]
		for _, version := range slices.Compact([]uint32{x.Lowest, x.Highest}) {
			c.Cache.Secrets = append(c.Cache.Secrets, &conclavev1.CachedVersion{Path: x.Path, Version: version})
		}
	}
	return c.Cache
}

// Unrecorded returns a warning if a restore or failover may have lost the record of a valid cache.
func Unrecorded(v *state.View, now time.Time) (warning string, err error) {
	root, _ := v.In("")
	lost, err := readers.LastLoss(root, now)
	if lost == 0 {
		return "", err
	}
	var until int64
	for record := range v.Scan(readers.CacheSettingsPrefix, "") {
		x, err := state.Read(v.Begin(false), record, new(peerv1.CacheSettingsRecord))
		if err != nil {
			return "", err
		}
		if x.Created <= lost {
			until = max(until, lost+int64(x.Longest))
		}
	}
	if until <= now.Unix() {
		return "", nil
	}
	return "A restore or failover may have lost records of caches. Unlisted servers and laptops may start from a cache until " + span.Date(time.Unix(until, 0)) + ".", nil
}
