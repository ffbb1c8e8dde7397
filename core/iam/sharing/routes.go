package sharing

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
)

const usualTTL, maxTTL = time.Hour, 30 * 24 * time.Hour

var recordKinds = engine.Declare(engine.RestoreNever, prefix+"*")

// Domain is what the store does for core.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{Records: recordKinds, Sys: engine.Administering(impact.Grants,
		engine.Handle(engine.Write, "sharing/*", "grant temporary read access to a secret", s.share).Affecting(impact.Send, "{path}").WithAccess(impact.Grants).
			Disclosing("Lets another user or group read a secret. The caller must also be able to read the secret, for as long as the share is used."),
		engine.Handle(engine.Delete, "sharing/*", "revoke a share", s.unshare).Withdrawing("with").InVault(engine.Vault{Missing: engine.BadRequest}),
		engine.Handle(engine.List, "sharing/*", "list the shares of a secret or directory", s.list),
	)}
}

func (s *Store) share(ctx context.Context, call *engine.Call, in *conclavev1.ShareSecretRequest) (*conclavev1.SharedSecret, error) {
	tx, giver, called := state.Whole(call.Tx), access.CallerOf(ctx), access.CalledBy(ctx)
	switch {
	case in.TtlSeconds > uint64(maxTTL/time.Second):
		return nil, fault.New(fault.Invalid, "a secret can be shared for at most %s; for longer access, write a policy", span.String(maxTTL))
	case giver.Record == "" || giver.Token.GetUses() > 0 || strings.HasPrefix(giver.Token.GetPath(), cutoff.AccessPath):
		return nil, fault.New(fault.Denied, "permission denied: sharing requires a client certificate, or a service token that has no use limit and is not for emergency access")
	}
	if err := checkWith(in.With); err != nil {
		return nil, err
	}
	if err := s.checkSecret(tx.View, giver, called.From, call); err != nil {
		return nil, err
	}
	receiver, err := s.receiver(call, tx, in.With)
	if err != nil {
		return nil, err
	}
	expires := call.Now.Unix() + cmp.Or(int64(in.TtlSeconds), int64(usualTTL/time.Second))
	if len(giver.Token.GetCertificateSha256()) > 0 && called.Certificate.NotAfter.Unix() < expires {
		expires = called.Certificate.NotAfter.Unix()
		call.Warn("The share expires in %s, with the certificate that your token is bound to", span.String(time.Duration(expires-call.Now.Unix())*time.Second))
	}
	if last := endOf(giver.Home(tx).View, giver); last != 0 && last < expires {
		call.Warn("The share expires with your token or certificate, in %s unless that is renewed",
			span.String(time.Duration(last-call.Now.Unix())*time.Second))
	}
	share := &peerv1.SharingRecord{With: in.With, Giver: giver.Record, GiverNamespace: giver.Namespace, From: called.From, Bond: called.Bond}
	call.DescribeChange("shared it with %s until %s", in.With, span.Date(time.Unix(expires, 0)))
	call.Narrate("shared %s with %s until %s", s.titleOf(tx.View, call.Path), s.people.NameByID(tx, call.Now, receiver), span.Date(time.Unix(expires, 0)))
	record := prefix + receiver + "/" + call.Path
	return describe(record, share, giver, expires), state.Write(tx, record, share, expires)
}

func (s *Store) titleOf(v *state.View, secret string) string {
	_, name := s.mounts.Of(v, secret)
	return journal.Title(name)
}

func checkWith(name string) error {
	if name == "" {
		return fault.New(fault.Invalid, "missing with: specify the recipient")
	}
	return engine.CheckLine("with", name, 1024)
}

// checkSecret refuses what the giver may not read, and then what is not there.
func (s *Store) checkSecret(v *state.View, giver *access.Caller, from string, call *engine.Call) error {
	m, rest := s.mounts.Of(v, call.Path)
	i := -1
	if m != nil && rest != "" {
		i = slices.IndexFunc(m.Engine.Routes, func(r engine.Route) bool { return isShareable(&r) })
	}
	if i < 0 {
		return fault.New(fault.Invalid, "specify one secret in a KV mount, such as secret/app/db")
	}
	route := &m.Engine.Routes[i]
	r := s.mounts.Request(v, from, strings.TrimSuffix(call.Path, rest)+route.Path(rest), policy.Read, call.Now)
	if guard.ReadNeedsApproval(v, m, rest) || !s.mounts.Allows(giver.ACL, r) { // orders apply to each read
		return fault.New(fault.Denied, "permission denied: sharing a secret requires the read capability on %s, and the read must not require approval", r.Path)
	}
	if v.RevisionOf(m.Prefix+route.Reveals.Record+rest) == 0 {
		return fault.New(fault.NotFound, "there is no secret at this path; specify a single secret as for 'conclave kv get', not a directory")
	}
	return nil
}

// endOf is when the caller's token or certificate, or a parent of it, expires; 0 means never.
func endOf(home *state.View, c *access.Caller) (end int64) {
	for _, record := range append([]string{c.Record}, c.Parents...) {
		in, record := access.Parent(home, record)
		if x := in.Index(record); x != nil && x.Expires != 0 && (end == 0 || x.Expires < end) {
			end = x.Expires
		}
	}
	return end
}

// unshare goes by the shares that are there, so it finds a receiver who has lost the name since.
func (s *Store) unshare(_ context.Context, call *engine.Call, in *conclavev1.UnshareSecretRequest) (*conclavev1.Nothing, error) {
	if err := checkWith(in.With); err != nil {
		return nil, err
	}
	tx := state.Whole(call.Tx)
	named, _ := s.receiver(call, tx.View.Begin(true), in.With) // what this buffers is dropped
	for record := range tx.View.Scan(prefix, "") {
		receiver, secret := split(record)
		if secret != call.Path {
			continue
		}
		share, err := state.Read(tx, record, new(peerv1.SharingRecord))
		if err != nil {
			return nil, err
		}
		if receiver == named || receiver == in.With || share.With == in.With {
			tx.Delete(record)
			call.Narrate("stopped sharing %s with %s", s.titleOf(tx.View, secret), s.people.NameByID(tx, call.Now, receiver))
		}
	}
	if !tx.Changed() {
		return nil, fault.New(fault.NotFound, "nothing was revoked, because the secret is not shared with this recipient; see 'conclave share list'")
	}
	return new(conclavev1.Nothing), nil
}

func (s *Store) list(_ context.Context, call *engine.Call, in *conclavev1.SharedSecretsRequest) (*conclavev1.SharedSecrets, error) {
	v, out, after := state.Whole(call.Tx).View, new(conclavev1.SharedSecrets), ""
	if in.After != "" {
		after = prefix + in.After
	}
	for record, x := range v.Scan(prefix, after) {
		if _, secret := split(record); call.Path != "" && secret != call.Path && !strings.HasPrefix(secret, call.Path+"/") {
			continue
		}
		share, giver, err := s.load(v, record, call.Now)
		switch n := len(out.Shares); {
		case err != nil:
			return nil, err
		case giver == nil:
		case n > 0 && n == int(in.Limit):
			out.NextAfter = out.Shares[n-1].WithId + "/" + out.Shares[n-1].Path
			return out, nil
		default:
			out.Shares = append(out.Shares, describe(record, share, giver, x.Expires))
		}
	}
	return out, nil
}

func split(record string) (receiver, secret string) {
	receiver, secret, _ = strings.Cut(strings.TrimPrefix(record, prefix), "/")
	return receiver, secret
}

func describe(record string, share *peerv1.SharingRecord, giver *access.Caller, expires int64) *conclavev1.SharedSecret {
	receiver, secret := split(record)
	return &conclavev1.SharedSecret{Path: secret, With: share.With, WithId: receiver, By: NameOf(giver), Expires: &timestamppb.Timestamp{Seconds: expires}}
}

// NameOf is what a giver is called: by their name, or their id if they have none.
func NameOf(giver *access.Caller) string { return cmp.Or(giver.Name, giver.ID) }
