package client

import (
	"context"
	"crypto/rand"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Findings manages the secrets that scanners found outside the cluster.
type Findings struct{ cluster *Client }

// Findings returns the findings of the client's namespace.
func (c *Client) Findings() Findings { return Findings{c} }

const findingsPath = "sys/findings"

// WriteSource registers a source or replaces its settings.
func (f Findings) WriteSource(ctx context.Context, name string, s *conclavev1.FindingSource) (*conclavev1.FindingSource, error) {
	return exchange(ctx, f.cluster, "write", findingsPath+"/sources/"+name, s, new(conclavev1.FindingSource))
}

// Sources returns all sources.
func (f Findings) Sources(ctx context.Context) (*conclavev1.FindingSources, error) {
	return exchange(ctx, f.cluster, "list", findingsPath+"/sources", new(conclavev1.NamesRequest), new(conclavev1.FindingSources))
}

// DeleteSource deletes a source and its findings.
func (f Findings) DeleteSource(ctx context.Context, name string) error {
	_, err := f.cluster.Call(ctx, "delete", findingsPath+"/sources/"+name, nil)
	return err
}

// A part of a report stays well below the server's limits.
const (
	reportPartFindings = 5000
	reportPartBytes    = 512 << 10
)

// Report files the findings of a scan under a source, in several requests if there are many. The
// cluster does not say whether any of them is stored.
func (f Findings) Report(ctx context.Context, source string, r *conclavev1.FindingReport) error {
	part := &conclavev1.FindingReport{Kind: r.Kind, Target: r.Target, Paths: r.Paths, Excluded: r.Excluded, Settings: r.Settings}
	for rest := r.Findings; ; {
		n, size := 0, 0
		for ; n < min(len(rest), reportPartFindings) && size < reportPartBytes; n++ {
			size += proto.Size(rest[n])
		}
		part.Findings, rest = rest[:n], rest[n:]
		if part.Complete = r.Complete && len(rest) == 0; len(rest) > 0 && part.ScanId == "" {
			part.ScanId = rand.Text()
		}
		_, err := exchange(ctx, f.cluster, "write", findingsPath+"/report/"+source, part, new(conclavev1.Nothing))
		if err != nil || len(rest) == 0 {
			return err
		}
	}
}

// List returns all findings that a request selects. It sets After and Limit itself.
func (f Findings) List(ctx context.Context, selected *conclavev1.FindingsRequest) (*conclavev1.Findings, error) {
	request := &conclavev1.FindingsRequest{Source: selected.GetSource(), State: selected.GetState(), Class: selected.GetClass(), Leak: selected.GetLeak(), Limit: 500}
	var all []*conclavev1.Finding
	for {
		page, err := exchange(ctx, f.cluster, "read", findingsPath, request, new(conclavev1.Findings))
		if err != nil {
			return nil, err
		}
		if all, request.After = append(all, page.Findings...), page.GetNextAfter(); request.After == "" {
			page.Findings = all
			return page, nil
		}
	}
}

// Get returns one finding.
func (f Findings) Get(ctx context.Context, id string) (*conclavev1.Finding, error) {
	return exchange(ctx, f.cluster, "read", findingsPath+"/id/"+id, nil, new(conclavev1.Finding))
}

// Accept requests that a finding is accepted. It takes effect when another person approves it.
func (f Findings) Accept(ctx context.Context, id string, a *conclavev1.FindingAcceptance) (*conclavev1.FindingAcceptance, error) {
	return exchange(ctx, f.cluster, "write", findingsPath+"/accept/"+id, a, new(conclavev1.FindingAcceptance))
}

// Approve approves an acceptance, unless its reason or expiration differs from the one given.
func (f Findings) Approve(ctx context.Context, id string, seen *conclavev1.FindingAcceptance) (*conclavev1.FindingAcceptance, error) {
	return exchange(ctx, f.cluster, "write", findingsPath+"/approve/"+id, seen, new(conclavev1.FindingAcceptance))
}

// EndAcceptance removes an acceptance or the request for it.
func (f Findings) EndAcceptance(ctx context.Context, id string) error {
	_, err := f.cluster.Call(ctx, "delete", findingsPath+"/accept/"+id, nil)
	return err
}

// CloseLeak records the caller's statement that the value of a finding grants no access.
func (f Findings) CloseLeak(ctx context.Context, id, reason string) (*conclavev1.FindingClosure, error) {
	return exchange(ctx, f.cluster, "write", findingsPath+"/close/"+id, &conclavev1.FindingClosure{Reason: reason}, new(conclavev1.FindingClosure))
}

// ReopenLeak withdraws the statement of CloseLeak.
func (f Findings) ReopenLeak(ctx context.Context, id string) error {
	_, err := f.cluster.Call(ctx, "delete", findingsPath+"/close/"+id, nil)
	return err
}
