package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/confirmation"
)

// ConfirmationTimeout exceeds the time for which a server waits for the other nodes.
const ConfirmationTimeout = 10 * time.Second

// ConfirmedStatus returns the cluster's status with the confirmation of its nodes. The change is
// already made, so a failure is no error: the status is then nil, and verifies nothing.
func ConfirmedStatus(c *cobra.Command) *conclavev1.StatusResponse {
	cluster, err := Connect(c)
	if err != nil {
		return nil
	}
	Spinner.Start("waiting for the nodes")
	ctx, cancel := context.WithTimeout(c.Context(), ConfirmationTimeout)
	defer cancel()
	status, _ := cluster.Sys().Status(ctx, &conclavev1.StatusRequest{Confirm: true})
	return status
}

// ConfirmationView is the JSON form of a confirmation, the same as in a break-glass order.
type ConfirmationView struct {
	Confirmed   []string          `json:"confirmed"`
	Unconfirmed []unconfirmedView `json:"unconfirmed"`
}

type unconfirmedView struct {
	Node   string `json:"node"`
	Reason string `json:"reason"`
}

// ViewConfirmation returns nil if nothing was verified.
func ViewConfirmation(nodes *conclavev1.NodeConfirmation) *ConfirmationView {
	if nodes == nil {
		return nil
	}
	v := &ConfirmationView{Confirmed: append([]string{}, nodes.Confirmed...), Unconfirmed: []unconfirmedView{}}
	for _, missing := range nodes.Unconfirmed {
		v.Unconfirmed = append(v.Unconfirmed, unconfirmedView{missing.Node, missing.Reason})
	}
	return v
}

// RequireConfirmation makes a command exit with code 2 unless every node has confirmed its change.
// The command's output has named the others.
func RequireConfirmation(nodes *conclavev1.NodeConfirmation) error {
	if !confirmation.IsComplete(nodes) {
		return ErrReported
	}
	return nil
}

// ConfirmationText says which nodes have confirmed a change, and what to do about the others.
func ConfirmationText(nodes *conclavev1.NodeConfirmation) fmt.Stringer {
	facts := Facts{{"Nodes", confirmation.Summary(nodes)}}
	for _, warning := range confirmation.Warnings(nodes) {
		facts = append(facts, [2]string{"WARNING", warning})
	}
	return facts
}
