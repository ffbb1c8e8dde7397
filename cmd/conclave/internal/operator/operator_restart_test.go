package operator

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/version"
)

// localNode has no status on its socket if the version is empty.
type localNode struct {
	conclavev1.SysClient
	version string
	format  uint32
}

func (n localNode) Status(context.Context, *conclavev1.StatusRequest, ...grpc.CallOption) (*conclavev1.StatusResponse, error) {
	if n.version == "" {
		return nil, status.Error(codes.Unimplemented, "unknown service")
	}
	return &conclavev1.StatusResponse{Version: n.version, Format: n.format}, nil
}

func TestARestartUpgradesOnlyThePreviousRelease(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		node     localNode
		accepted bool
		want     string
	}{
		{localNode{}, true, "install 0.7.0 on all nodes first"},
		{localNode{version: "0.6.0", format: 6}, true, "install 0.7.0 on all nodes first"},
		{localNode{version: "0.7.0", format: 6}, true, "has storage format 6"},
		{localNode{version: "0.7.0"}, false, "--data-dir '/my data' --wait 2m --accept-upgrade-steps"},
		{localNode{version: "0.7.0", format: 7}, true, ""},
		{localNode{version: version.Number, format: 7}, false, ""},
	} {
		if err := checkLocalUpgrade(t.Context(), x.node, "/my data", x.accepted); (err == nil) != (x.want == "") || !strings.Contains(fmt.Sprint(err), x.want) {
			t.Errorf("%+v: %v", x, err)
		}
	}
}
