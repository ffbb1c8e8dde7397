package cutoff

import (
	"context"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// AuthorOf describes the caller of a built-in route, so that an order can later find the settings
// that a selected caller wrote.
func AuthorOf(ctx context.Context, call *engine.Call) *peerv1.Author {
	c := access.CallerOf(ctx)
	if c == nil {
		return nil
	}
	w := WhoIs(state.Whole(call.Tx).Root(), c)
	a := &peerv1.Author{
		Namespace: w.Namespace, Id: w.ID, Name: c.Name, Origin: w.Origin, Certificate: w.Certificate, Serial: w.Serial,
		Created: w.Created.AsSlice(), From: call.Remote.AsSlice(), Parents: c.Parents, Time: call.Now.Unix(),
	}
	if c.Entity != nil {
		a.EntityId = c.Entity.ID
	}
	return a
}
