package aws

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// probe sends an unsigned login request, which STS rejects.
func (m *method) probe(call *engine.Call) (engine.Probe, error) {
	c, ok, err := engine.Load(call.Tx, clientPath, new(config))
	if err != nil || !ok {
		return nil, cmp.Or[error](err, errNoConfig)
	}
	endpoint := cmp.Or(c.StsEndpoint, aws.STSEndpoint(c.StsRegion))
	return func(ctx context.Context) (string, error) {
		err := cloud.Retry(ctx, func() error {
			request, err := http.NewRequestWithContext(ctx, http.MethodPost, endpoint, strings.NewReader("Action=GetCallerIdentity&Version=2011-06-15"))
			if err != nil {
				return err
			}
			request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			status, body, err := cloud.Send(m.network(c.AllowLoopback), request)
			if err == nil {
				_, err = aws.DecodeCaller(status, body)
			}
			return err
		})
		if aws.Code(err) != "" && !fault.Is(err, fault.Unavailable) { // a proxy's rejection has no code
			err = nil
		}
		return "only the connection to STS is tested, and not the method's own credentials", err
	}, nil
}
