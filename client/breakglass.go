package client

import (
	"context"
	"crypto"
	"encoding/json"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/order"
)

// BreakGlass gives orders that end all that a selector matches. The client has to be in the root
// namespace; selectors name tenants.
type BreakGlass struct{ cluster *Client }

// BreakGlass returns the orders of the cluster.
func (c *Client) BreakGlass() BreakGlass { return BreakGlass{c} }

const (
	breakGlassPath = "sys/breakglass/"
	ordersPath     = breakGlassPath + "orders/"
)

// Readiness returns who approves orders, and whether they could now.
func (b BreakGlass) Readiness(ctx context.Context) (*conclavev1.BreakGlassReadiness, error) {
	return exchange(ctx, b.cluster, "read", breakGlassPath+"settings", nil, new(conclavev1.BreakGlassReadiness))
}

// SetUp names the approvers. While enough of the present ones can act it fails with
// ErrAlreadyExists, and it takes an order with the action configure.
func (b BreakGlass) SetUp(ctx context.Context, s *conclavev1.BreakGlassSettings) error {
	_, err := exchange(ctx, b.cluster, "write", breakGlassPath+"settings", s, new(conclavev1.BreakGlassSettings))
	return err
}

// Plan returns what an order would hit. It changes nothing.
func (b BreakGlass) Plan(ctx context.Context, r *conclavev1.PlanRequest) (*conclavev1.Plan, error) {
	return exchange(ctx, b.cluster, "read", breakGlassPath+"plan", r, new(conclavev1.Plan))
}

// Propose stores an order for approvers to sign.
func (b BreakGlass) Propose(ctx context.Context, s *conclavev1.OrderStatement) (*conclavev1.Order, error) {
	path := "orders"
	if slices.Contains(s.Actions, order.Access) {
		path = "access"
	}
	return exchange(ctx, b.cluster, "write", breakGlassPath+path, s, new(conclavev1.Order))
}

// Approve signs the statement of an order with the key of the client's certificate. If that is the
// last approval which it needs, it is in force when Approve returns. A partitioned node can
// still serve stale reads; Order reports which nodes have confirmed.
func (b BreakGlass) Approve(ctx context.Context, s *conclavev1.OrderStatement) (*conclavev1.Order, error) {
	if r := b.cluster.renewal; r != nil { // the connection must present the certificate of the key that signs
		select {
		case <-r.checked:
		case <-ctx.Done():
		}
		b.cluster.RefreshCertificate()
	}
	identity, err := b.cluster.nodes.identity()
	if err != nil {
		return nil, err
	}
	key, ok := identity.PrivateKey.(crypto.Signer)
	if !ok {
		return nil, invalid("approving an order requires an operator certificate, not a token: log in with your certificate")
	}
	signature, err := order.Sign(s, key)
	if err != nil {
		return nil, err
	}
	return exchange(ctx, b.cluster, "write", ordersPath+s.Id+"/approve", &conclavev1.OrderApproval{Signature: signature}, new(conclavev1.Order))
}

// Order returns an order with its progress and timeline.
func (b BreakGlass) Order(ctx context.Context, id string) (*conclavev1.Order, error) {
	return exchange(ctx, b.cluster, "read", ordersPath+id, nil, new(conclavev1.Order))
}

// Orders returns all orders, the newest first.
func (b BreakGlass) Orders(ctx context.Context) (*conclavev1.Orders, error) {
	return exchange(ctx, b.cluster, "read", breakGlassPath+"orders", nil, new(conclavev1.Orders))
}

// Withdraw ends an order of the caller that is still pending.
func (b BreakGlass) Withdraw(ctx context.Context, id string) (*conclavev1.Order, error) {
	return exchange(ctx, b.cluster, "delete", ordersPath+id, nil, new(conclavev1.Order))
}

// Resume tries again now what an order has not achieved.
func (b BreakGlass) Resume(ctx context.Context, id string) (*conclavev1.Order, error) {
	return exchange(ctx, b.cluster, "write", ordersPath+id+"/resume", nil, new(conclavev1.Order))
}

// Accept closes the residual targets of an order, although they may still work.
// The client must have the certificate of an approver.
func (b BreakGlass) Accept(ctx context.Context, id, reason string) (*conclavev1.Order, error) {
	return exchange(ctx, b.cluster, "write", ordersPath+id+"/accept", &conclavev1.AcceptResidualRequest{Reason: reason}, new(conclavev1.Order))
}

// Targets returns all targets of an order, each with its status.
func (b BreakGlass) Targets(ctx context.Context, id string) (all []*conclavev1.OrderTarget, err error) {
	for request := new(conclavev1.OrderTargetsRequest); ; {
		page, err := exchange(ctx, b.cluster, "read", ordersPath+id+"/targets", request, new(conclavev1.OrderTargets))
		if err != nil {
			return nil, err
		}
		if all, request.After = append(all, page.Targets...), page.GetNextAfter(); request.After == "" {
			return all, nil
		}
	}
}

// Claim returns the token of the emergency access that the caller was granted, once.
func (b BreakGlass) Claim(ctx context.Context, id string) (token string, err error) {
	text, err := b.cluster.Call(ctx, "write", breakGlassPath+"access/"+id, nil)
	var out struct {
		Token string `json:"client_token"`
	}
	if err == nil {
		err = json.Unmarshal(text, &out)
	}
	return out.Token, err
}

// Audited returns what the node that answers has of an order in its audit log.
func (b BreakGlass) Audited(ctx context.Context, id string) (*conclavev1.OrderAudit, error) {
	return exchange(ctx, b.cluster, "read", ordersPath+id+"/audit", nil, new(conclavev1.OrderAudit))
}

// DrillSteps returns the kinds of credentials in use, and how a drill exercises each.
func (b BreakGlass) DrillSteps(ctx context.Context) (*conclavev1.DrillSteps, error) {
	return exchange(ctx, b.cluster, "read", breakGlassPath+"drills", nil, new(conclavev1.DrillSteps))
}

// SignReport has the cluster complete and sign the report of a drill.
func (b BreakGlass) SignReport(ctx context.Context, r *conclavev1.DrillReport) (*conclavev1.SignedDrillReport, error) {
	return exchange(ctx, b.cluster, "write", breakGlassPath+"drills", r, new(conclavev1.SignedDrillReport))
}

// VerifyDrillReport checks offline that one of the authorities, or a successor, has signed a
// report.
func VerifyDrillReport(r *conclavev1.SignedDrillReport, authorities PEM) error {
	text, err := order.ReportText(r.Report)
	if err != nil {
		return err
	}
	if len(authorities) == 0 {
		return invalid("the cluster's CA certificate is required to verify who signed the report")
	}
	return attestation{text, r.Signature, r.Authority, r.Proofs}.verify("report", authorities)
}
