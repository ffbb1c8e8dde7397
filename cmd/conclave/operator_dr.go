package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/span"
)

func drCommand() *cobra.Command {
	return group("dr", "Keep a follower cluster for disaster recovery, and promote it",
		drToken(), drFollow(), drStatus(), drLimit(), drPromoteCommand(), drUnreplicated(), drUnpair(), drConsentCommand())
}

// drView is the role of a cluster in its pair.
type drView struct {
	Role      string     `json:"role"`
	Epoch     uint64     `json:"epoch"`
	Partner   string     `json:"partner,omitempty"`
	Addresses []string   `json:"partner_addresses,omitempty"`
	AsOf      *time.Time `json:"current_as_of,omitempty"`
	Lag       *uint64    `json:"lag_seconds,omitempty"`
	Behind    *uint64    `json:"entries_behind,omitempty"`
	Copying   bool       `json:"copying"`
	Connected bool       `json:"connected"`
	Problem   string     `json:"problem,omitempty"`
	Promotion string     `json:"promotion,omitempty"`
	Unfenced  bool       `json:"former_primary_unfenced"`
	MaxRate   uint64     `json:"max_rate"`
	Received  uint64     `json:"received_bytes"`
	Kept      bool       `json:"former_data_kept"`
	Consent   bool       `json:"require_consent"`
}

func readDR(ctx context.Context, cluster *client.Client) (v drView, err error) {
	output, err := cluster.Call(ctx, "read", "sys/dr/status", nil)
	if err == nil {
		err = json.Unmarshal(output, &v)
	}
	return v, err
}

// passiveRole is the role of a cluster that serves no requests because of its part in a pair. It is
// empty for any other, and when the cluster does not tell.
func passiveRole(c *cobra.Command, cluster *client.Client, s *conclavev1.StatusResponse) string {
	if s.GetSealed() || s.GetLeaderId() == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(c.Context(), 5*time.Second) // the leader may just have been lost
	defer cancel()
	v, err := readDR(ctx, cluster)
	if err != nil || v.Role == "none" || v.Role == "primary" {
		return ""
	}
	return v.Role
}

func toTheSecond(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }

func (v drView) text(c *cobra.Command) fmt.Stringer {
	if v.Role == "none" && v.Consent {
		return linef("The cluster is not paired. '%s' lets another one follow it, with the key holders' consent.", hint(c, "operator dr token"))
	}
	if v.Role == "none" {
		return linef("The cluster is not paired. '%s' lets another one follow it.", hint(c, "operator dr token"))
	}
	f := facts{{"Role", v.Role}, {"Epoch", fmt.Sprint(v.Epoch)}}
	add := func(name, format string, args ...any) { f = append(f, [2]string{name, fmt.Sprintf(format, args...)}) }
	if v.Partner == "" {
		add("Partner", "none")
	} else {
		add("Partner", "%s at %s", v.Partner, strings.Join(v.Addresses, ", "))
		add("Link", "%s", v.link())
	}
	switch {
	case v.Lag != nil:
		add("Lag", "%s at most: the follower has all writes until %s", span.String(time.Duration(*v.Lag)*time.Second), toTheSecond(*v.AsOf))
	case v.Role == "follower" || v.Role == "primary" && v.Partner != "":
		add("Lag", "the follower has no complete copy")
	}
	if v.Behind != nil {
		add("Entries behind", "%d", *v.Behind)
	}
	if v.Copying {
		add("Full copy", "under way")
	}
	if v.MaxRate != 0 {
		add("Rate limit", "%d KiB/s", v.MaxRate>>10)
	}
	if v.Consent {
		add("Pairing", "needs the key holders' consent")
	}
	if v.Promotion != "" {
		add("Promotion", "%s, agreed and not done yet", v.Promotion)
	}
	switch {
	case v.Unfenced:
		return sections{f, line("The former primary has not been reached since the promotion. It may still serve whoever reaches it.")}
	case v.Role == "fenced":
		return sections{
			f, linef("This cluster serves no requests. '%s' lists what its successor lacks.", hint(c, "operator dr unreplicated")),
			linef("If the successor is lost, run '%s'.", hint(c, "operator dr promote start --force")),
		}
	case v.Kept:
		return sections{f, linef("This cluster keeps its former data until the copy is complete. If the primary is lost, run '%s'.", hint(c, "operator dr promote start --force"))}
	}
	return f
}

func (v drView) link() string {
	switch {
	case v.Connected:
		return "connected"
	case v.Problem != "":
		return "down: " + v.Problem
	}
	return "connecting"
}

func drStatus() *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show the role of the cluster in its pair, and the lag of the follower", Args: positional(),
		Long: `Show the role of the cluster in its pair, and the lag of the follower.

The follower has every write that was acknowledged before the time shown. The lag is the time since then, and grows while the
link is down. A forced promotion loses at most the writes of that period.`,
		Example: "  conclave operator dr status",
		RunE: func(c *cobra.Command, _ []string) error {
			return changeDR(c, "", "", nil)
		},
	}
}

// changeDR makes a call, unless the path is empty, and shows the status after it.
func changeDR(c *cobra.Command, verb, path string, input any) error {
	cluster, err := connect(c)
	if err != nil {
		return err
	}
	if path != "" {
		if _, err := cluster.Call(c.Context(), verb, path, input); err != nil {
			return err
		}
	}
	v, err := readDR(c.Context(), cluster)
	if err != nil {
		return err
	}
	return show(c, v, v.text(c))
}

func addressFlag(c *cobra.Command, addresses *[]string) {
	c.Flags().StringSliceVar(addresses, "advertise", nil, "`HOST:PORT` at which the other cluster reaches the peer ports of this one (default: the addresses of its nodes)")
}

func drToken() *cobra.Command {
	var ttl period
	var addresses []string
	c := &cobra.Command{
		Use: "token", Short: "Create a token that lets another cluster follow this one", Args: positional(),
		Long: `Create a token that lets another cluster follow this one. It works once, and replaces a token that was not used.

Whoever uses it gets all data of this cluster and the keys to it. Hand it over like a root token.
After "conclave operator dr consent enable", a token is valid only once the key holders have consented to it.`,
		Example: `  conclave operator dr token
  conclave operator dr token --context east | conclave operator dr follow --context west`,
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			output, err := cluster.Call(c.Context(), "write", "sys/dr/token", map[string]any{"ttl_seconds": uint64(time.Duration(ttl) / time.Second), "addresses": addresses})
			if err != nil {
				return err
			}
			var v struct {
				Token   string    `json:"token"`
				Expires time.Time `json:"expires"`
				Consent string    `json:"consent_nonce,omitempty"`
			}
			if err := json.Unmarshal(output, &v); err != nil {
				return err
			}
			if v.Consent != "" {
				c.PrintErrf("The token is valid once the key holders have consented. Each runs:\n  %s\n", hint(c, "operator dr consent share --id "+v.Consent))
			}
			return show(c, v, line(v.Token))
		},
	}
	c.Flags().Var(&ttl, "ttl", "how long it is valid, a day at most (default 1h)")
	addressFlag(c, &addresses)
	return c
}

func drFollow() *cobra.Command {
	var discard bool
	var addresses []string
	c := &cobra.Command{
		Use: "follow", Short: "Make this cluster the follower of another", Args: positional(),
		Long: `Make this cluster the follower of another. It must be new and empty; its key shares and its operators' certificates stay.
The token comes from "conclave operator dr token" at the primary; it is asked for, or read from standard input.

A fenced cluster follows its successor with --discard, and needs no token while the two are paired.
It keeps its data until the new copy is complete.`,
		Example: `  conclave operator dr follow < token
  conclave operator dr follow --discard`,
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			v, err := readDR(c.Context(), cluster)
			if err != nil {
				return err
			}
			var token []byte
			if v.Partner == "" {
				if token, err = hiddenOrLine(c, "Pairing token"); err != nil {
					return err
				}
			}
			busy.start("pairing")
			if _, err := cluster.Call(c.Context(), "write", "sys/dr/follow", map[string]any{"token": string(token), "addresses": addresses, "discard": discard}); err != nil {
				return err
			}
			return show(c, map[string]string{"role": "follower"}, linef("The cluster follows now. '%s' shows when its copy is complete.", hint(c, "operator dr status")))
		},
	}
	c.Flags().BoolVar(&discard, "discard", false, "give up what a fenced cluster, or the follower of another primary, holds")
	addressFlag(c, &addresses)
	return c
}

func drLimit() *cobra.Command {
	return &cobra.Command{
		Use: "limit KIB_PER_SECOND", Short: "Limit the rate at which this cluster pulls while it follows", Args: positional("KIB_PER_SECOND"),
		Long:    "Limit the rate at which this cluster pulls while it follows. 0 lifts the limit. Below the rate of the writes the lag grows for ever.",
		Example: "  conclave operator dr limit 2048",
		RunE: func(c *cobra.Command, args []string) error {
			rate, err := strconv.ParseUint(args[0], 10, 32)
			if err != nil {
				return usage("the limit is a whole number of KiB a second, such as 2048")
			}
			return changeDR(c, "write", "sys/dr/config", map[string]uint64{"max_rate": rate << 10})
		},
	}
}

func drUnpair() *cobra.Command {
	var force bool
	c := withYes(&cobra.Command{
		Use: "unpair", Short: "Revoke the pairing, or a pairing token", Args: positional(),
		Long: `Revoke the pairing, or a pairing token. Both clusters keep their roles, and the follower keeps its copy and the keys to it.
Unpair at the primary too, and then run "conclave operator rotate" there. That encrypts records with a key that the follower lacks, and revokes all batch tokens, which the follower could forge.`,
		Example: "  conclave operator dr unpair",
		RunE: func(c *cobra.Command, _ []string) error {
			if err := confirm(c, "The follower gets no more changes, and neither cluster can fence the other."); err != nil {
				return err
			}
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			before, _ := readDR(c.Context(), cluster) // unpairing needs no permission to read the status
			if err := changeDR(c, "delete", "sys/dr/partner", map[string]bool{"force": force}); err != nil {
				return err
			}
			if before.Partner != "" && (before.Role == "follower" || before.Role == "fenced") {
				warn(c, "the primary must also run 'conclave operator dr unpair'. Only then does its next key rotation retire the keys that this cluster has")
			}
			return nil
		},
	})
	c.Flags().BoolVar(&force, "force", false, "also while a former primary is not fenced yet; nothing fences it afterwards")
	return c
}

func drUnreplicated() *cobra.Command {
	return &cobra.Command{
		Use: "unreplicated", Short: "List what a fenced cluster has changed and its successor lacks", Args: positional(),
		Long: `List what a fenced cluster has changed and its successor lacks. Paths below core/ are tokens, leases, policies and the like.
The audit log of this cluster tells who made each change.`,
		Example: "  conclave operator dr unreplicated",
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			v, err := readUnreplicated(c, cluster)
			if err != nil {
				return err
			}
			if !v.DeletionsKnown {
				warn(c, "deletions are missing from the list until the new primary has answered; see '"+hint(c, "operator dr status")+"'")
			}
			if v.Sealed > 0 {
				warn(c, fmt.Sprintf("%d more records are in sealed or deleted namespaces", v.Sealed))
			}
			if len(v.Changes) == 0 {
				return show(c, v, line("No change was found that the new primary lacks."))
			}
			t := newTable("PATH", "CHANGE")
			for _, change := range v.Changes {
				t.add(change.Path, map[bool]string{false: "written", true: "deleted"}[change.Deleted])
			}
			return show(c, v, t)
		},
	}
}

type unreplicatedView struct {
	Changes []struct {
		Path    string `json:"path"`
		Deleted bool   `json:"deleted"`
	} `json:"changes"`
	DeletionsKnown bool   `json:"deletions_known"`
	Sealed         uint64 `json:"sealed_records"`
	Next           string `json:"next_after,omitempty"`
}

func readUnreplicated(c *cobra.Command, cluster *client.Client) (all unreplicatedView, err error) {
	all.DeletionsKnown = true
	for more := true; more; more = all.Next != "" {
		output, err := cluster.Call(c.Context(), "read", "sys/dr/unreplicated", map[string]any{"after": all.Next, "limit": 10_000})
		if err != nil {
			return all, err
		}
		var page unreplicatedView
		if err := json.Unmarshal(output, &page); err != nil {
			return all, err
		}
		page.Changes, page.DeletionsKnown = append(all.Changes, page.Changes...), page.DeletionsKnown && all.DeletionsKnown
		all = page
	}
	return all, nil
}
