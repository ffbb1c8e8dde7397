package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

// holdView is why the cluster serves operators alone, and what waits for their confirmation.
type holdView struct {
	Held        bool      `json:"held"`
	Why         string    `json:"why"`
	Since       time.Time `json:"since"`
	Notes       []string  `json:"notes"`
	Policies    int       `json:"policies"`
	Entities    int       `json:"entities"`
	AuthMethods int       `json:"auth_methods"`
	Tokens      int       `json:"tokens"`
	Leases      int       `json:"leases"`
	Outside     int       `json:"changes_outside"`
}

func (v *holdView) text() string {
	text := []string{fmt.Sprintf("%s (%s). Only operators are served since then.", v.Why, when(v.Since))}
	for _, note := range v.Notes {
		text = append(text, "- "+note)
	}
	return strings.Join(append(text, fmt.Sprintf(
		"Confirming enables policies (%d), entities (%d), auth methods (%d) and tokens (%d), and all clients are served again.", v.Policies, v.Entities, v.AuthMethods, v.Tokens),
		fmt.Sprintf("Leases that can expire again: %d. Changes at other systems that are then made: %d.", v.Leases, v.Outside)), "\n")
}

func operatorConfirm() *cobra.Command {
	return withYes(&cobra.Command{
		Use: "confirm", Short: "Let a restored cluster serve everybody again", Args: positional(),
		Long: `Let a restored cluster serve everybody again, after a look at what waits for that.

A restore brings back the rights of an earlier time. Until an operator confirms them, only operators are served: by their certificates, and by
tokens with the policy root. Leases do not end meanwhile, and nothing is changed at other systems.`,
		Example: "  conclave operator confirm",
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			output, err := cluster.Call(c.Context(), "read", "sys/hold", nil)
			if err != nil {
				return err
			}
			var v holdView
			if err := json.Unmarshal(output, &v); err != nil {
				return err
			}
			if !v.Held {
				return show(c, v, line("Nothing waits: the cluster serves everybody."))
			}
			if err := confirm(c, "%s", v.text()); err != nil {
				return err
			}
			if _, err := cluster.Call(c.Context(), "write", "sys/hold/confirm", nil); err != nil {
				return err
			}
			return show(c, map[string]bool{"held": false}, line("Confirmed. The cluster serves everybody again."))
		},
	})
}
