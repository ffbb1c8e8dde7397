package main

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
)

type keyTermView struct {
	Term     uint32    `json:"term"`
	Began    time.Time `json:"install_time"`
	Writes   uint64    `json:"encryptions"`
	Records  int       `json:"records"`
	Outdated int       `json:"records_outdated"`
}

func readKeyTerm(c *cobra.Command, cluster *client.Client) (v keyTermView, err error) {
	output, err := cluster.Call(c.Context(), "read", "sys/key-status", nil)
	if err != nil {
		return v, err
	}
	return v, json.Unmarshal(output, &v)
}

func operatorRotate() *cobra.Command {
	return &cobra.Command{
		Use: "rotate", Short: "Begin a new key term, and seal all records anew", Args: positional(),
		Long: `Begin a new key term: from now on everything is sealed under new keys. What the cluster has is sealed anew while everybody works.

The command waits for the end of that. It goes on without the command, too; "conclave read sys/key-status" tells how far it is.
The first rotation after "conclave operator dr unpair" also revokes all batch tokens, because the former follower could forge them.
A key term ends by itself after a year. "conclave write sys/rotate/config interval=90d" changes that.`,
		Example: "  conclave operator rotate",
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			if _, err := cluster.Call(c.Context(), "write", "sys/rotate", nil); err != nil {
				return err
			}
			for {
				v, err := readKeyTerm(c, cluster)
				if err != nil {
					return err
				}
				if v.Outdated == 0 {
					return show(c, v, linef("Key term %d has begun, and all %d records are sealed under it.", v.Term, v.Records))
				}
				busy.start(fmt.Sprintf("sealing records anew: %d of %d left", v.Outdated, v.Records))
				select {
				case <-c.Context().Done():
					return c.Context().Err()
				case <-time.After(200 * time.Millisecond):
				}
			}
		},
	}
}
