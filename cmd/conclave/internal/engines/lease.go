package engines

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/span"
)

// LeaseCommand returns "conclave lease".
func LeaseCommand() *cobra.Command {
	c := cli.Group("lease", "List, renew and revoke leases", leaseList(), leaseLookup(), leaseRenew(), leaseRevoke())
	c.Long = `List, renew and revoke leases.

Dynamic credentials, such as a database account, have a lease. The cluster
revokes the credentials when the lease expires. A lease ID starts with the path
that issued the credentials.`
	c.Example = `  conclave lease list database
  conclave lease revoke database/creds/readonly/2c9b8f3a61d04e57a1b2c3d4
  conclave lease revoke --prefix database/creds/readonly`
	return c
}

func leaseList() *cobra.Command {
	var most int
	c := &cobra.Command{
		Use: "list [PREFIX]", Short: "List lease IDs", Args: cli.Positional("[PREFIX]"),
		Long: `List lease IDs.

A lease that has expired or was revoked stays listed until its credentials are
gone. Standard error names these ending leases, with the cause.`,
		Example: "  conclave lease list\n  conclave lease list database/creds/readonly",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, args []string) error {
			prefix := ""
			if len(args) > 0 {
				prefix = cli.TrimSlash(args[0]) + "/"
			}
			ids, err := leasesBelow(c, cluster, prefix, most)
			if err != nil {
				return err
			}
			if len(ids) == 0 && cli.Format(c) == "table" {
				c.PrintErrln("There are no leases.") // other commands take the output as their arguments
				return nil
			}
			if err := cli.Show(c, ids, cli.Line(printableLines(ids))); err != nil || len(ids) == 0 {
				return err
			}
			return showEnding(c, cluster, ids)
		}),
	}
	c.Flags().IntVar(&most, "limit", 10_000, "list at most this `number`")
	return c
}

// showEnding names the listed leases that are ending, on standard error.
func showEnding(c *cobra.Command, cluster *client.Client, ids []string) error {
	listed := map[string]bool{}
	for _, id := range ids {
		listed[id] = true
	}
	for after, more := "", true; more; {
		output, err := cluster.Call(c.Context(), "read", "sys/leases", map[string]any{"after": after, "limit": 10_000})
		if errors.Is(err, client.ErrDenied) {
			c.PrintErrln("Some of these leases may be ending; showing which requires read and sudo on sys/leases.")
			return nil
		}
		if err != nil {
			return err
		}
		var page struct {
			Leases []struct {
				remaining
				State   string `json:"state"`
				Waiting string `json:"waiting"`
			} `json:"leases"`
			NextAfter string `json:"next_after"`
		}
		if err := json.Unmarshal(output, &page); err != nil {
			return err
		}
		for _, l := range page.Leases {
			switch {
			case listed[l.ID] && l.State == "renewing":
				c.PrintErrf("%s is renewed, but its target still has the former expiration: %s\n", cli.Printable(l.ID), cli.Printable(l.Error))
			case listed[l.ID]:
				c.PrintErrf("%s is ending: %s\n", cli.Printable(l.ID), cli.Printable(cmp.Or(l.Error, l.Waiting, "the revocation is queued")))
			}
		}
		after, more = page.NextAfter, page.NextAfter != ""
	}
	return nil
}

func printableLines(texts []string) string {
	lines := make([]string, len(texts))
	for i, text := range texts {
		lines[i] = cli.Printable(text)
	}
	return strings.Join(lines, "\n")
}

// leasesBelow lists the leases in a folder and its folders.
func leasesBelow(c *cobra.Command, cluster *client.Client, folder string, most int) (ids []string, err error) {
	ids = []string{}
	for after, more := "", true; more && len(ids) < most; {
		const page = 1000
		output, err := cluster.Call(c.Context(), "list", strings.TrimSuffix("sys/leases/lookup/"+folder, "/"), map[string]any{"after": after, "limit": page})
		if errors.Is(err, client.ErrNotFound) {
			return ids, nil
		}
		if err != nil {
			return nil, err
		}
		var names struct{ Keys []string }
		if err := json.Unmarshal(output, &names); err != nil {
			return nil, err
		}
		more = len(names.Keys) == page
		for _, name := range names.Keys {
			if after = name; !strings.HasSuffix(name, "/") {
				ids = append(ids, folder+name)
				continue
			}
			inside, err := leasesBelow(c, cluster, folder+name, most-len(ids))
			if err != nil {
				return nil, err
			}
			ids = append(ids, inside...)
		}
	}
	return ids[:min(len(ids), most)], nil
}

func leaseLookup() *cobra.Command {
	return &cobra.Command{
		Use: "show ID", Short: "Show when a lease expires", Args: cli.Positional("ID"),
		Long: `Show when a lease expires.

ttl and effective_expire_time also consider the lease's token or certificate.
max_expire_time is the latest time that renewals can reach.`,
		Example: "  conclave lease show database/creds/readonly/2c9b8f3a61d04e57a1b2c3d4",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, args []string) error {
			output, err := cluster.Call(c.Context(), "write", "sys/leases/lookup", map[string]string{"lease_id": args[0]})
			if err != nil {
				return err
			}
			return cli.ShowResponse(c, "the lease", output, "")
		}),
	}
}

type leaseView struct {
	ID         string `json:"lease_id"`
	Duration   uint64 `json:"lease_duration"` // by Vault's name
	TTLSeconds uint64 `json:"ttl_seconds"`    // as tokens have it
	Renewable  bool   `json:"renewable"`
}

func leaseRenew() *cobra.Command {
	var increment cli.Duration
	c := &cobra.Command{
		Use: "renew ID", Short: "Renew a lease", Args: cli.Positional("ID"),
		Example: "  conclave lease renew database/creds/readonly/2c9b8f3a61d04e57a1b2c3d4 --increment 2h",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, args []string) error {
			input, err := json.Marshal(map[string]any{"lease_id": args[0], "increment": increment.Seconds()})
			if err != nil {
				return err
			}
			r, err := cluster.Generic().Call(c.Context(), &conclavev1.CallRequest{Verb: "write", Path: "sys/leases/renew", Input: input})
			if err != nil {
				return err
			}
			l := r.GetLease()
			return cli.Show(c, leaseView{l.GetId(), l.GetTtl(), l.GetTtl(), l.GetRenewable()}, cli.Linef("Renewed %s. It expires in %s.", cli.Printable(l.GetId()), span.String(time.Duration(l.GetTtl())*time.Second)))
		}),
	}
	c.Flags().Var(&increment, "increment", "new TTL, counted from now (default: the role's TTL)")
	return c
}

func leaseRevoke() *cobra.Command {
	var below, force bool
	held := map[string]*bool{"entity": new(bool), "token": new(bool), "certificate": new(bool)}
	c := &cobra.Command{
		Use: "revoke ID...", Short: "Revoke leases", Args: cli.Positional("ID..."),
		Long: `Revoke leases.

The command waits until the credentials are gone. If they are not, it fails with
the cause, and the cluster keeps trying to revoke them.

Use --force when a database is permanently gone. It lists the accounts that
remain there. For a whole mount, it also withdraws unfinished rotations.`,
		Example: `  conclave lease revoke database/creds/readonly/2c9b8f3a61d04e57a1b2c3d4
  conclave lease revoke --entity 5d1f0a92c3b84e67a0d9e8f7
  conclave read sys/leases/top     # who holds the most leases`,
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, args []string) error {
			if (below || force) && len(args) == 1 {
				return revokeBelow(c, cluster, cli.TrimSlash(args[0]), force)
			} else if below || force {
				return cli.Usagef("--prefix and --force take exactly one path")
			}
			for kind, wanted := range held {
				if *wanted && len(args) == 1 {
					return revokeHeld(c, cluster, kind, args[0])
				} else if *wanted {
					return cli.Usagef("--%s takes exactly one ID", kind)
				}
			}
			return revokeAll(c, cluster, args)
		}),
	}
	c.Flags().BoolVar(&below, "prefix", false, "ID is a path; revoke all leases below it")
	c.Flags().BoolVar(&force, "force", false, "ID is a path; remove all leases below it without revoking their credentials")
	c.Flags().BoolVar(held["entity"], "entity", false, "ID is an entity ID; revoke the leases of the entity and its tokens")
	c.Flags().BoolVar(held["token"], "token", false, "ID is a token accessor; revoke the leases of the token")
	c.Flags().BoolVar(held["certificate"], "certificate", false, "ID is a certificate serial number; revoke the leases of the certificate")
	c.MarkFlagsMutuallyExclusive("prefix", "entity", "token", "certificate")
	c.MarkFlagsMutuallyExclusive("force", "entity", "token", "certificate")
	return cli.WithYes(c)
}

func revokeHeld(c *cobra.Command, cluster *client.Client, kind, id string) error {
	if err := cli.Confirm(c, "This revokes all leases of %s %s, and their credentials.", kind, cli.Printable(id)); err != nil {
		return err
	}
	var output json.RawMessage
	requests := 0
	err := whileLeasesEnd(c, func() (err error) {
		requests++
		output, err = cluster.Call(c.Context(), "write", "sys/leases/revoke-holder/"+kind+"/"+id, nil)
		return err
	})
	if err != nil {
		return err
	}
	if requests > 1 { // the response counts only the leases that were left
		return cli.Show(c, output, cli.Linef("Revoked all leases of %s %s.", kind, cli.Printable(id)))
	}
	var revoked struct {
		Leases int64 `json:"lease_count"`
	}
	if err := json.Unmarshal(output, &revoked); err != nil {
		return err
	}
	if revoked.Leases == 0 {
		return cli.Show(c, output, cli.Linef("The %s %s holds no leases.", kind, cli.Printable(id)))
	}
	return cli.Show(c, output, cli.Linef("Revoked %s of %s %s.", leaseCount(int(revoked.Leases)), kind, cli.Printable(id)))
}

func leaseCount(n int) string {
	if n == 1 {
		return "1 lease"
	}
	return fmt.Sprintf("%d leases", n)
}

// revokeAll goes on after a lease that cannot be revoked, so that the others do not outlive it.
func revokeAll(c *cobra.Command, cluster *client.Client, ids []string) error {
	revoked, failures := []string{}, []error{}
	revoke := func(id string) error {
		_, err := cluster.Call(c.Context(), "write", "sys/leases/revoke", map[string]string{"lease_id": id})
		return err
	}
	first := make([]error, len(ids))
	for i, id := range ids {
		first[i] = revoke(id)
	}
	deadline := time.Now().Add(maxUnconfirmed)
	for i, id := range ids {
		err := awaitConfirmation(c, deadline, first[i], func() error { return revoke(id) })
		if errors.Is(err, client.ErrNotFound) {
			err = fmt.Errorf("%w; to revoke all leases below a path, run `conclave lease revoke --prefix`", err)
		}
		if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", cli.Printable(id), err))
			continue
		}
		revoked = append(revoked, id)
	}
	if len(revoked) == 0 {
		return errors.Join(failures...)
	}
	return errors.Join(append(failures, cli.Show(c, map[string]any{"revoked": revoked}, cli.Linef("Revoked %s.", leaseCount(len(revoked)))))...)
}

type remaining struct {
	ID      string `json:"lease_id"`
	Subject string `json:"subject"`
	Error   string `json:"error,omitempty"`
}

func revokeBelow(c *cobra.Command, cluster *client.Client, path string, force bool) error {
	if !force {
		// A mistake in the path would look like a success. Who may not list leases is not told.
		found, unknown := leasesBelow(c, cluster, path+"/", 1)
		if err := cli.Confirm(c, "This revokes all leases below %s, and their credentials.", cli.Printable(path)); err != nil {
			return err
		}
		err := whileLeasesEnd(c, func() error {
			_, err := cluster.Call(c.Context(), "write", "sys/leases/revoke-prefix/"+path, nil)
			return err
		})
		if err != nil {
			return err
		}
		text := cli.Linef("Revoked all leases below %s.", cli.Printable(path))
		if unknown == nil && len(found) == 0 {
			text = cli.Linef("There were no leases below %s.", cli.Printable(path))
		}
		return cli.Show(c, map[string]string{"revoked": path}, text)
	}
	if err := cli.Confirm(c, "This removes all leases below %s. Their credentials are not revoked.", cli.Printable(path)); err != nil {
		return err
	}
	all, text := []remaining{}, cli.NewTable("REMAINS", "LEASE")
	for more := true; more; {
		var page struct {
			Leases []remaining `json:"leases"`
			More   bool        `json:"more"`
		}
		if err := cli.Request(c.Context(), cluster, "write", "sys/leases/revoke-force/"+path, nil, &page); err != nil {
			return err
		}
		for _, l := range page.Leases {
			text.Add(l.Subject, l.ID)
		}
		all, more = append(all, page.Leases...), page.More
	}
	if len(all) == 0 {
		return cli.Show(c, all, cli.Linef("No leases or rotations were left below %s.", cli.Printable(path)))
	}
	return cli.Show(c, all, text)
}
