package findings

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/fingerprint"
)

const (
	maxReported    = 5000
	maxReportBytes = 1 << 20
	maxText        = 1024
	// dailyQuota is how many findings an identity, and likewise a source, can report in a day. A
	// report counts as at least minCharge.
	dailyQuota = 100_000
	minCharge  = 10
)

var kinds = []string{"files", "host", "git", "staged", "image", "stdin", "import"}

// report queues a report. It reads only what reporters wrote, so neither its result nor its
// duration depends on the store.
func report(ctx context.Context, call *engine.Call, in *conclavev1.FindingReport) (*conclavev1.Nothing, error) {
	if err := checkReport(in); err != nil {
		return nil, err
	}
	tx, caller := state.Whole(call.Tx), access.CallerOf(ctx)
	source, err := getSource(tx.View.Begin(false), call.Path) // unguarded, because the leader writes it
	if err != nil {
		return nil, err
	}
	for _, payer := range []string{"source " + source.Id, "identity " + identityOf(caller)} {
		if err := charge(tx, call.Now, payer, max(len(in.Findings), minCharge)); err != nil {
			return nil, err
		}
	}
	keys, err := loadChain(tx)
	if err != nil {
		return nil, err
	}
	r := &peerv1.FindingReportRecord{Source: call.Path, SourceId: source.Id, Report: proto.CloneOf(in), Depth: keys.depth(), Time: call.Now.Unix(), By: caller.Name}
	r.Reporter, r.ByService = identityOf(caller), token.IsService(tx.View, caller)
	for _, f := range r.Report.Findings {
		f.Digest = keys.lift(f.Digest, 0)
	}
	call.Audit("findings", fmt.Sprint(len(in.Findings)))
	return new(conclavev1.Nothing), state.Write(tx, fmt.Sprintf("%s%016x-%s", reportsPrefix, tx.View.Position(), state.NewID()), r, 0)
}

// identityOf stays the same when a caller logs in again or renews a certificate.
func identityOf(c *access.Caller) string {
	switch {
	case c.Entity != nil:
		return "entity " + c.Entity.ID
	case access.IsCertificate(c.Record):
		return "certificate " + c.Name
	}
	return "token " + c.ID
}

func charge(tx *state.Tx, now time.Time, payer string, findings int) error {
	path := fmt.Sprintf("%s%.16x", quotaPrefix, sha256.Sum256([]byte(payer)))
	r, err := state.Read(tx, path, new(peerv1.FindingQuota))
	if err != nil {
		return err
	}
	expires := now.Add(24 * time.Hour).Unix()
	if x := tx.View.Index(path); access.Lives(x, now) {
		expires = x.Expires
	} else {
		r.Used = 0
	}
	if r.Used += uint32(findings); r.Used > dailyQuota {
		kind, _, _ := strings.Cut(payer, " ")
		return fault.New(fault.Exhausted, "this %s has reached its quota of %d reported findings per day; try again after %s",
			kind, dailyQuota, time.Unix(expires, 0).UTC().Format("2006-01-02 15:04:05 UTC"))
	}
	return state.Write(tx, path, r, expires)
}

func checkReport(in *conclavev1.FindingReport) error {
	switch {
	case !slices.Contains(kinds, in.Kind):
		return fault.New(fault.Invalid, "the kind of a report must be one of %s", strings.Join(kinds, ", "))
	case len(in.Findings) > maxReported || proto.Size(in) > maxReportBytes:
		return fault.New(fault.Invalid, "a report is limited to %d findings and 1 MiB; send it in parts with the same scan_id", maxReported)
	case in.Complete && (in.Kind == "staged" || in.Kind == "stdin"):
		return fault.New(fault.Invalid, "a report of the kind %s cannot be complete", in.Kind)
	}
	texts := slices.Concat([]string{in.Target, in.Settings, in.ScanId}, in.Paths, in.Excluded)
	for i, f := range in.Findings {
		if err := checkClass(f.Class); err != nil {
			return fault.Wrap(err, fault.Invalid, "finding %d: %s", i+1, err)
		}
		if n := len(f.Digest); n != 0 && n != fingerprint.Size || f.Place.GetPath() == "" {
			return fault.New(fault.Invalid, "finding %d needs a path, and a digest that is empty or has %d bytes", i+1, fingerprint.Size)
		}
		if n := len(f.PublicKeySha256); n != 0 && (n != fingerprint.Size || len(f.Digest) == 0) {
			return fault.New(fault.Invalid, "finding %d: public_key_sha256 must have %d bytes, and requires a digest", i+1, fingerprint.Size)
		}
		texts = append(texts, f.Place.Path, f.Place.Commit, f.Place.Layer, f.Place.Rule)
		for _, a := range f.Accounts {
			if proto.Size(a) > maxText {
				return fault.New(fault.Invalid, "finding %d: an account is limited to %d bytes", i+1, maxText)
			}
			texts = append(texts, a.GetKind(), a.GetHost(), a.GetPort(), a.GetUser(), a.GetMachine())
		}
	}
	for _, text := range texts {
		if err := engine.CheckLine("each text in a report", text, maxText); err != nil {
			return err
		}
	}
	return nil
}
