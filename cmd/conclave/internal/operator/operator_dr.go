package operator

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/span"
)

func drCommand() *cobra.Command {
	return cli.Group("dr", "Manage disaster recovery replication and failover",
		drToken(), drFollow(), drStatus(), drLimit(), drPromoteCommand(), drResume(), drUnreplicated(), drUnpair())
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

	Format        uint32 `json:"format,omitempty"`
	PartnerFormat uint32 `json:"partner_format,omitempty"`
	FormatWait    string `json:"format_wait,omitempty"`
}

func readDR(ctx context.Context, cluster *client.Client) (v drView, err error) {
	err = cli.Request(ctx, cluster, "read", "sys/dr/status", nil, &v)
	return v, err
}

// passiveRole is the role of a cluster that serves no requests because of its part in a pair. It is
// empty for any other, and when the cluster does not tell.
func passiveRole(c *cobra.Command, cluster *client.Client, s *conclavev1.StatusResponse) string {
	role := ""
	if s.GetPassive() {
		role = "secondary" // only operators learn more
	}
	if s.GetSealed() || s.GetNotReady() || s.GetLeaderId() == "" {
		return role
	}
	ctx, cancel := context.WithTimeout(c.Context(), 5*time.Second) // the leader may just have been lost
	defer cancel()
	v, err := readDR(ctx, cluster)
	if err != nil || v.Role == "none" || v.Role == "primary" {
		return role
	}
	return v.Role
}

func (v drView) text(c *cobra.Command) fmt.Stringer {
	if v.Role == "none" {
		return cli.Linef("The cluster is not paired. Run '%s' to pair a follower.", cli.CommandLine(c, "operator dr token"))
	}
	f := cli.Facts{{"Role", v.Role}, {"Epoch", fmt.Sprint(v.Epoch)}}
	add := func(name, format string, args ...any) { f = append(f, [2]string{name, fmt.Sprintf(format, args...)}) }
	if v.Partner == "" {
		add("Partner", "none")
	} else {
		add("Partner", "%s at %s", v.Partner, strings.Join(v.Addresses, ", "))
		add("Link", "%s", v.link())
	}
	switch {
	case v.Lag != nil:
		add("Lag", "%s at most: the follower has all writes until %s", span.String(time.Duration(*v.Lag)*time.Second), cli.FormatTime(*v.AsOf))
	case v.Role == "follower" || v.Role == "primary" && v.Partner != "":
		add("Lag", "the follower has no complete copy")
	}
	if v.Behind != nil {
		add("Entries behind", "%d", *v.Behind)
	}
	if v.FormatWait != "" && v.FormatWait != v.Problem {
		add("Storage format", "%d: %s", v.Format, v.FormatWait)
	} else if v.PartnerFormat != 0 && v.PartnerFormat != v.Format {
		add("Storage format", "%d, and the partner has %d", v.Format, v.PartnerFormat)
	}
	if v.Copying {
		add("Full copy", "in progress")
	}
	if v.MaxRate != 0 {
		add("Rate limit", "%d KiB/s", v.MaxRate>>10)
	}
	if v.Promotion != "" {
		add("Promotion", "%s, approved and pending", v.Promotion)
	}
	switch {
	case v.Unfenced:
		return cli.Sections{f, cli.Line("The former primary has been unreachable since the promotion. It may still be serving clients.")}
	case v.Role == "fenced":
		return cli.Sections{
			f, cli.Linef("This cluster serves no requests. Run '%s' to list the changes that the new primary lacks.", cli.CommandLine(c, "operator dr unreplicated")),
			cli.Linef("If the new primary is lost, run '%s'.", cli.CommandLine(c, "operator dr promote start --force")),
		}
	case v.Kept:
		return cli.Sections{f, cli.Linef("This cluster keeps its former data until the copy is complete. If the primary is lost, run '%s'.", cli.CommandLine(c, "operator dr promote start --force"))}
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
		Use: "status", Short: "Show the replication role and lag", Args: cli.Positional(),
		Long: `Show the replication role and lag.

The follower has every write that was acknowledged before the time shown. The
lag is the time since then, and it grows while the link is down. A forced
promotion loses at most the writes of that period (the RPO).`,
		Example: "  conclave operator dr status",
		RunE: func(c *cobra.Command, _ []string) error {
			return changeDR(c, "", "", nil)
		},
	}
}

// changeDR makes a call, unless the path is empty, and shows the status after it.
func changeDR(c *cobra.Command, verb, path string, input any) error {
	cluster, err := cli.Connect(c)
	if err != nil {
		return err
	}
	if path != "" {
		if err := cli.Call(c, verb, path, input, nil); err != nil {
			return err
		}
	}
	v, err := readDR(c.Context(), cluster)
	if err != nil {
		return err
	}
	return cli.Show(c, v, v.text(c))
}

func addressFlag(c *cobra.Command, addresses *[]string) {
	c.Flags().StringSliceVar(addresses, "advertise", nil, "`HOST:PORT` at which the other cluster reaches this cluster's peer ports (default: the node addresses)")
}

func drToken() *cobra.Command {
	var ttl cli.Duration
	var addresses []string
	c := &cobra.Command{
		Use: "token", Short: "Create a pairing token for a follower cluster", Args: cli.Positional(),
		Long: `Create a pairing token for a follower cluster. The token is single-use and
replaces any unused token.

The cluster that uses the token receives all data and encryption keys. Protect
it like a root token. It is valid once the key holders have approved it with
"conclave operator share submit consent".`,
		Example: `  conclave operator dr token --context east > pairing-token
  conclave operator share submit consent --context east    # each key holder
  conclave operator dr follow --context west < pairing-token`,
		RunE: func(c *cobra.Command, _ []string) error {
			var v struct {
				Token   string    `json:"token"`
				Expires time.Time `json:"expires"`
				Consent string    `json:"consent_nonce,omitempty"`
			}
			if err := cli.Call(c, "write", "sys/dr/token", map[string]any{"ttl_seconds": uint64(time.Duration(ttl) / time.Second), "addresses": addresses}, &v); err != nil {
				return err
			}
			if v.Consent != "" { // a server of 0.7.0 may not ask for it
				c.PrintErrf("The token is valid once the key holders have consented. Each runs:\n  %s\n", cli.CommandLine(c, "operator share submit consent --id "+advice.Quote(v.Consent)))
			}
			nameOlderTokens(c)
			return cli.Show(c, v, cli.Line(v.Token))
		},
	}
	c.Flags().Var(&ttl, "ttl", "TTL of the token, at most 1d (default 1h)")
	addressFlag(c, &addresses)
	return c
}

func drFollow() *cobra.Command {
	var discard bool
	var addresses []string
	c := &cobra.Command{
		Use: "follow", Short: "Make this cluster a follower of a primary", Args: cli.Positional(),
		Long: `Make this cluster a follower of a primary. This cluster must be new and empty.
It keeps its own key shares and operator certificates.

Create the pairing token with "conclave operator dr token" on the primary. The
command prompts for the token or reads it from standard input.

A fenced cluster follows the new primary with --discard, and needs no token
while the two are paired. It keeps its data until the new copy is complete.`,
		Example: `  conclave operator dr follow < token
  conclave operator dr follow --discard`,
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, _ []string) error {
			v, err := readDR(c.Context(), cluster)
			if err != nil {
				return err
			}
			var token []byte
			if v.Partner == "" {
				if token, err = cli.ReadSecret(c, "Pairing token"); err != nil {
					return err
				}
			}
			cli.Spinner.Start("pairing")
			if err := cli.Call(c, "write", "sys/dr/follow", map[string]any{"token": string(token), "addresses": addresses, "discard": discard}, nil); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"role": "follower"}, cli.Linef("The cluster is now a follower. Run '%s' to see when the initial copy is complete.", cli.CommandLine(c, "operator dr status")))
		}),
	}
	c.Flags().BoolVar(&discard, "discard", false, "discard the data of a fenced cluster, or of a follower of another primary")
	addressFlag(c, &addresses)
	return c
}

func drLimit() *cobra.Command {
	return &cobra.Command{
		Use: "limit KIB_PER_SECOND", Short: "Limit the replication bandwidth of a follower", Args: cli.Positional("KIB_PER_SECOND"),
		Long: `Limit the replication bandwidth of a follower. 0 removes the limit. If the limit
is below the write rate, the lag grows without bound.`,
		Example: "  conclave operator dr limit 2048",
		RunE: func(c *cobra.Command, args []string) error {
			rate, err := strconv.ParseUint(args[0], 10, 32)
			if err != nil {
				return cli.Usagef("the limit must be a whole number of KiB per second, such as 2048")
			}
			return changeDR(c, "write", "sys/dr/config", map[string]uint64{"max_rate": rate << 10})
		},
	}
}

func drUnpair() *cobra.Command {
	var force bool
	c := cli.WithYes(&cobra.Command{
		Use: "unpair", Short: "Revoke the pairing or an unused pairing token", Args: cli.Positional(),
		Long: `Revoke the pairing or an unused pairing token. Both clusters keep their roles,
and the follower keeps its data and keys.

The primary rotates its encryption key and retires the keys that the follower
has. That revokes all batch tokens, which the follower could forge. Restoring an
earlier snapshot then needs --allow-retired-keys. Unpair on both clusters.`,
		Example: "  conclave operator dr unpair",
		RunE: func(c *cobra.Command, _ []string) error {
			if err := cli.Confirm(c, "This stops replication to the follower. Neither cluster can fence the other afterward. A primary also rotates its encryption key, which revokes all batch tokens."); err != nil {
				return err
			}
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			before, _ := readDR(c.Context(), cluster) // unpairing needs no permission to read the status
			if err := changeDR(c, "delete", "sys/dr/partner", map[string]bool{"force": force}); err != nil {
				return err
			}
			if before.Partner != "" && (before.Role == "follower" || before.Role == "fenced") {
				cli.Warn(c, "the primary must also run 'conclave operator dr unpair'. Only then does it retire the keys that this cluster has")
			} else if before.Partner != "" {
				cli.Warn(c, "also run 'conclave operator dr unpair' on the other cluster. Otherwise, if it is ever promoted, clients that missed the unpairing can switch to it")
			}
			return nil
		},
	})
	c.Flags().BoolVar(&force, "force", false, "unpair even if the former primary is not fenced yet; it can never be fenced afterward")
	return c
}

func drUnreplicated() *cobra.Command {
	return &cobra.Command{
		Use: "unreplicated", Short: "List changes on a fenced cluster that were not replicated", Args: cli.Positional(),
		Long: `List changes on a fenced cluster that were not replicated. Paths under core/ are
internal records such as tokens, leases and policies. This cluster's audit log
shows who made each change.`,
		Example: "  conclave operator dr unreplicated",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, _ []string) error {
			v, err := readUnreplicated(c, cluster)
			if err != nil {
				return err
			}
			if !v.DeletionsKnown {
				cli.Warn(c, "deletions are not listed until the new primary responds; see '"+cli.CommandLine(c, "operator dr status")+"'")
			}
			if v.Sealed > 0 {
				cli.Warn(c, fmt.Sprintf("%d more records are in sealed or deleted namespaces", v.Sealed))
			}
			if len(v.Changes) == 0 {
				return cli.Show(c, v, cli.Line("No unreplicated changes found."))
			}
			t := cli.NewTable("PATH", "CHANGE")
			for _, change := range v.Changes {
				t.Add(change.Path, map[bool]string{false: "written", true: "deleted"}[change.Deleted])
			}
			return cli.Show(c, v, t)
		}),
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
		var page unreplicatedView
		if err := cli.Request(c.Context(), cluster, "read", "sys/dr/unreplicated", map[string]any{"after": all.Next, "limit": 10_000}, &page); err != nil {
			return all, err
		}
		page.Changes, page.DeletionsKnown = append(all.Changes, page.Changes...), page.DeletionsKnown && all.DeletionsKnown
		all = page
	}
	return all, nil
}
