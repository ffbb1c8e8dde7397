package client

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Evidence manages the evidence packs of the cluster.
type Evidence struct{ cluster *Client }

// Evidence returns the evidence packs. They belong to the root namespace.
func (c *Client) Evidence() Evidence { return Evidence{c} }

const (
	evidencePacks     = "sys/evidence/packs"
	evidenceSchedules = "sys/evidence/schedules"
)

// Create has the leader build and sign a pack, which can take up to a minute.
func (e Evidence) Create(ctx context.Context, r *conclavev1.CreateEvidenceRequest) (*conclavev1.EvidencePack, error) {
	ctx, cancel := context.WithTimeout(ctx, 70*time.Second) // with a deadline, a slow request is not repeated
	defer cancel()
	return exchange(ctx, e.cluster, "write", evidencePacks, r, new(conclavev1.EvidencePack))
}

// Packs returns all packs, the newest first.
func (e Evidence) Packs(ctx context.Context) (*conclavev1.EvidencePacks, error) {
	return exchange(ctx, e.cluster, "read", evidencePacks, nil, new(conclavev1.EvidencePacks))
}

// Pack returns a pack with the statement of its sign-off.
func (e Evidence) Pack(ctx context.Context, id string) (*conclavev1.EvidencePack, error) {
	return exchange(ctx, e.cluster, "read", evidencePacks+"/"+id, nil, new(conclavev1.EvidencePack))
}

// Download returns the ZIP file of a pack.
func (e Evidence) Download(ctx context.Context, p *conclavev1.EvidencePack) (archive []byte, err error) {
	for number := range max(p.Parts, 1) { // without parts, the cluster says why
		part, err := exchange(ctx, e.cluster, "read", fmt.Sprintf("%s/%s/parts/%d", evidencePacks, p.Id, number), nil, new(conclavev1.EvidencePart))
		if err != nil {
			return nil, err
		}
		archive = append(archive, part.Data...)
	}
	if sum := sha256.Sum256(archive); hex.EncodeToString(sum[:]) != p.Sha256 {
		return nil, errors.New("the downloaded pack does not match its hash; download it again")
	}
	return archive, nil
}

// SignOff signs off a pack as the caller.
func (e Evidence) SignOff(ctx context.Context, id string, r *conclavev1.SignOffEvidenceRequest) (*conclavev1.EvidencePack, error) {
	return exchange(ctx, e.cluster, "write", evidencePacks+"/"+id+"/sign-off", r, new(conclavev1.EvidencePack))
}

// Schedule sets the schedule of a framework.
func (e Evidence) Schedule(ctx context.Context, framework string, s *conclavev1.EvidenceSchedule) (*conclavev1.EvidenceScheduleStatus, error) {
	return exchange(ctx, e.cluster, "write", evidenceSchedules+"/"+framework, s, new(conclavev1.EvidenceScheduleStatus))
}

// Schedules returns all schedules.
func (e Evidence) Schedules(ctx context.Context) (*conclavev1.EvidenceSchedules, error) {
	return exchange(ctx, e.cluster, "read", evidenceSchedules, nil, new(conclavev1.EvidenceSchedules))
}

// DeleteSchedule deletes the schedule of a framework, and keeps its packs.
func (e Evidence) DeleteSchedule(ctx context.Context, framework string) error {
	_, err := e.cluster.Call(ctx, "delete", evidenceSchedules+"/"+framework, nil)
	return err
}

// RecordRehearsal records that a snapshot of the cluster was restored successfully.
func (e Evidence) RecordRehearsal(ctx context.Context, r *conclavev1.RestoreRehearsal) error {
	_, err := exchange(ctx, e.cluster, "write", "sys/evidence/rehearsals", r, new(conclavev1.Nothing))
	return err
}
