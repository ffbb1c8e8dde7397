package operator

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

// askLeader finds out whether the leader is sealed, if another node has told an operator the
// status.
func askLeader(c *cobra.Command, cluster *client.Client, s *conclavev1.StatusResponse) {
	if s.GetLeaderId() == "" || answeredByLeader(s) {
		return
	}
	ctx, cancel := context.WithTimeout(c.Context(), 5*time.Second)
	defer cancel()
	_, err := cluster.Sys().ListMembers(ctx, new(conclavev1.ListMembersRequest))
	noteSealedLeader(s, err)
}

// noteSealedLeader corrects the status from a node that has the keys, if a call for the leader has
// failed because that is sealed.
func noteSealedLeader(s *conclavev1.StatusResponse, fromLeader error) {
	sealed := errors.Is(fromLeader, client.ErrSealed) && !strings.Contains(fromLeader.Error(), "namespace") // a sealed one has the same reason
	if sealed && !s.GetSealed() && s.GetLeaderId() != "" && !answeredByLeader(s) {
		s.Sealed = true
		s.Alarms = append(s.Alarms, fmt.Sprintf("the leader %s is sealed; %s is unsealed and serves reads, but only a leader can unseal other nodes", s.GetLeaderId(), s.GetNodeId()))
	}
}
