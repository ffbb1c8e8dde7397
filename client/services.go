package client

import (
	"context"
	"path"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// CreateService creates the missing environments of the service OWNER/NAME, as apps without an
// identity. Namespace is relative to the client's, and usually empty.
func (c *Client) CreateService(ctx context.Context, namespace, service string, in *conclavev1.CreateServiceRequest) (*conclavev1.CreateServiceResponse, error) {
	return exchange(ctx, c, "write", path.Join(namespace, "sys/services")+"/"+service, in, new(conclavev1.CreateServiceResponse))
}
