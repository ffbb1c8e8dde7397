package vaulthttp

import (
	"context"
	"strings"

	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/iam/awssession"
	"github.com/conclave-secrets/conclave/transport/awsapi"
)

// serveAWS passes a request to the AWS Secrets Manager API, which shares the limits of this port
// and its handling of a lost leader.
func (x *exchange) serveAWS(ctx context.Context) {
	var connection core.Request
	x.connection(&connection)
	x.replyRaw(awsapi.Serve(ctx, awsapi.Exchange{
		Core: x.Core, HTTP: x.r, Receive: x.receive, Do: x.do,
		ID: x.id, Remote: x.remote, Edge: awssession.Edge + strings.TrimPrefix(connection.Edge, "http"),
	}))
}
