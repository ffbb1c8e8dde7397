package evidence

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/auditlog/checkpoint"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/govern/evidence/framework"
	"github.com/conclave-secrets/conclave/internal/fault"
)

type record = peerv1.EvidencePackRecord

func (s *Store) create(ctx context.Context, call *engine.Call, in *conclavev1.CreateEvidenceRequest) (*conclavev1.EvidencePack, error) {
	tx, caller := state.Whole(call.Tx), access.CallerOf(ctx)
	f, err := framework.Load(tx, in.Framework)
	if err := cmp.Or(err, checkSince(in.Since, call.Now)); err != nil {
		return nil, err
	}
	people, err := s.peopleOf(ctx, call, in.Signers)
	if err != nil {
		return nil, err
	}
	r, err := engine.Ask(ctx, call, "pack", func(ctx context.Context) (*record, error) {
		r := &record{People: people, Pack: &conclavev1.EvidencePack{Framework: in.Framework, Since: in.Since, Author: caller.Name, Signers: in.Signers}}
		return r, s.build(ctx, caller, f, r)
	})
	if err != nil {
		return nil, err
	}
	r.People = people // each run of the route reserves another entity for a signer who has never logged in
	call.Audit("pack", r.Pack.Id)
	call.Audit("sha256", r.Pack.Sha256)
	return r.Pack, s.publish(tx, call.Now, r)
}

func checkSince(since *timestamppb.Timestamp, now time.Time) error {
	if since.CheckValid() != nil || !since.AsTime().Before(now) || now.Sub(since.AsTime()) > journal.Retention {
		return fault.New(fault.Invalid, "since must be a time in the last three years")
	}
	return nil
}

// build evaluates a framework as a caller, stores the parts of the pack, and completes its record.
func (s *Store) build(ctx context.Context, caller *access.Caller, f *framework.Framework, r *record) error {
	out := r.Pack
	run, done, err := s.begin(ctx, caller, out.Since.AsTime())
	if err != nil {
		return err
	}
	defer done()
	p := run.Evaluate(ctx, f)
	p.Changes, p.Thresholds, p.Checkpoint = run.Changes(ctx), framework.Thresholds(f), run.Checkpoint.Text()
	if ctx.Err() != nil {
		return fault.New(fault.Exhausted, "the pack was not finished in time; a pack from 'conclave evidence schedule set' has no time limit")
	}
	p.Header = evidencepack.Header{
		ID: state.NewID(), Cluster: run.Checkpoint.Cluster, Version: s.Version, Framework: out.Framework, Title: f.Title, Author: out.Author,
		Since: run.Since.UTC().Truncate(time.Second), Created: run.Now.UTC().Truncate(time.Second),
	}
	if out.Scheduled {
		p.Author = "the schedule of " + out.Author
	}
	if err := domain.Read(s.Host, func(root *state.View) error { return addDays(root, p, f) }); err != nil {
		return err
	}
	archive, manifest, err := p.Archive(s.sign)
	if err != nil {
		return err
	}
	if len(archive) > evidencepack.MaxSize {
		return fault.New(fault.Exhausted, "the pack would exceed %d MiB; split its items among several frameworks", evidencepack.MaxSize>>20)
	}
	out.Id, out.Created, out.Items = p.ID, timestamppb.New(run.Now), resultsOf(p)
	out.Sha256, out.Size, r.ManifestSha256 = evidencepack.Digest(archive), uint32(len(archive)), manifest
	out.Parts, err = s.storeParts(ctx, p.ID, archive)
	return err
}

func (s *Store) sign(document []byte) (signature *audit.DocumentSignature, err error) {
	err = domain.Read(s.Host, func(root *state.View) (err error) {
		signature, err = checkpoint.SignDocument(root.Begin(false), document)
		return err
	})
	return signature, err
}

func resultsOf(p *evidencepack.Pack) (all []*conclavev1.EvidenceResult) {
	for _, it := range p.Items {
		s := it.Summary()
		all = append(all, &conclavev1.EvidenceResult{Item: s.Item, Result: s.Result, Violations: s.Violations, Daily: s.Daily})
	}
	return all
}
