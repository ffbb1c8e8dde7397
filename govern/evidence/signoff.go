package evidence

import (
	"cmp"
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/auditlog/checkpoint"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// peopleOf fixes the author and the signers, so that a later holder of a name is neither.
func (s *Store) peopleOf(ctx context.Context, call *engine.Call, signers []string) (named *peerv1.EvidencePeople, err error) {
	named = &peerv1.EvidencePeople{Author: twoperson.Of(access.CallerOf(ctx))}
	if len(signers) > 0 {
		named.Signers, err = twoperson.Resolve(call, people.Directory{Mounts: s.Mounts, Identities: s.Identities}, signers)
	}
	return named, err
}

func checkSignOff(r *record, caller *access.Caller, in *conclavev1.SignOffEvidenceRequest) error {
	if err := twoperson.Check(r.People.Author, caller); err != nil {
		return err
	}
	switch signers := r.People.Signers; {
	case len(signers) > 0 && !twoperson.Includes(signers, caller):
		return fault.New(fault.Denied, "permission denied: only %s can sign off this pack", strings.Join(twoperson.Names(signers), ", "))
	case !strings.EqualFold(in.Sha256, r.Pack.Sha256):
		return fault.New(fault.Precondition, "sha256 is not the hash of this pack; download the pack and review it again")
	case r.Pack.SignOff != nil:
		return fault.New(fault.AlreadyExists, "%s has already signed off this pack; 'conclave evidence download %s' saves the statement", r.Pack.SignOff.By, advice.Quote(r.Pack.Id))
	}
	return engine.CheckLine("the comment", in.Comment, 1024)
}

func (s *Store) signOff(ctx context.Context, call *engine.Call, in *conclavev1.SignOffEvidenceRequest) (*conclavev1.EvidencePack, error) {
	r, err := load(call)
	if err != nil {
		return nil, err
	}
	tx, caller, p := state.Whole(call.Tx), access.CallerOf(ctx), r.Pack
	if err := checkSignOff(r, caller, in); err != nil {
		return nil, err
	}
	statement := evidencepack.SignOff{
		Pack: p.Id, ManifestSHA256: r.ManifestSha256, By: caller.Entity.Subject.Entity.Name, EntityID: caller.Entity.ID,
		Time: call.Now.UTC().Truncate(time.Second), Comment: in.Comment,
	}
	signed, err := statement.Signed(func(document []byte) (*audit.DocumentSignature, error) { return checkpoint.SignDocument(tx, document) })
	if err != nil {
		return nil, err
	}
	p.SignOff = &conclavev1.EvidenceSignOff{By: statement.By, Time: timestamppb.New(statement.Time), Comment: in.Comment, Statement: string(signed)}
	return p, cmp.Or(save(tx, r), s.Host.Raise(tx, call.Now, "evidence.signed_off", map[string]any{"pack": p.Id, "framework": p.Framework, "by": statement.By}))
}

func checkSigner(ctx context.Context, call *engine.Call) error {
	r, err := load(call)
	if err != nil {
		return err
	}
	return checkSignOff(r, access.CallerOf(ctx), &conclavev1.SignOffEvidenceRequest{Sha256: r.Pack.Sha256})
}
