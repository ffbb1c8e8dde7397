package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/span"
)

func leaseCommand() *cobra.Command {
	c := group("lease", "List, renew and revoke leases", leaseList(), leaseLookup(), leaseRenew(), leaseRevoke(),
		leaseRevokeBelow("revoke-prefix", "Revoke all leases below a path", "They end at once. What many leases cover is taken back in the background."),
		leaseRevokeBelow("revoke-force", "Forget all leases below a path", "For targets that are gone for good: nobody asks them. What remains there is listed."))
	c.Long = `List, renew and revoke leases.

A lease is the promise to take back what an answer has given, such as an account in a database. Its id begins with the path of that answer.`
	c.Example = `  conclave lease list database
  conclave lease revoke database/creds/readonly/2c9b8f3a61d04e57a1b2c3d4
  conclave lease revoke-prefix database/creds/readonly     # all that this role has given`
	return c
}

func leaseList() *cobra.Command {
	var most int
	c := &cobra.Command{
		Use: "list [PREFIX]", Short: "List the ids of leases", Args: positional("[PREFIX]"),
		Example: "  conclave lease list\n  conclave lease list database/creds/readonly",
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			prefix := ""
			if len(args) > 0 {
				prefix = trimSlash(args[0]) + "/"
			}
			ids, err := leasesBelow(c, cluster, prefix, most)
			if err != nil {
				return err
			}
			if len(ids) == 0 && format(c) == "table" {
				c.PrintErrln("There are no leases.") // other commands take the output as their arguments
				return nil
			}
			return show(c, ids, line(printableLines(ids)))
		},
	}
	c.Flags().IntVar(&most, "limit", 10_000, "list at most this `number`")
	return c
}

func printableLines(texts []string) string {
	lines := make([]string, len(texts))
	for i, text := range texts {
		lines[i] = printable(text)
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
		Use: "lookup ID", Short: "Tell when a lease expires", Args: positional("ID"),
		Example: "  conclave lease lookup database/creds/readonly/2c9b8f3a61d04e57a1b2c3d4",
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			output, err := cluster.Call(c.Context(), "write", "sys/leases/lookup", map[string]string{"lease_id": args[0]})
			if err != nil {
				return err
			}
			return showAnswer(c, "the lease", output, "")
		},
	}
}

type leaseView struct {
	ID         string `json:"lease_id"`
	Duration   uint64 `json:"lease_duration"` // by Vault's name
	TTLSeconds uint64 `json:"ttl_seconds"`    // as tokens have it
	Renewable  bool   `json:"renewable"`
}

func leaseRenew() *cobra.Command {
	var increment period
	c := &cobra.Command{
		Use: "renew ID", Short: "Let a lease last for another while", Args: positional("ID"),
		Example: "  conclave lease renew database/creds/readonly/2c9b8f3a61d04e57a1b2c3d4 --increment 2h",
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			input, err := json.Marshal(map[string]any{"lease_id": args[0], "increment": increment.seconds()})
			if err != nil {
				return err
			}
			r, err := cluster.Generic().Call(c.Context(), &conclavev1.CallRequest{Verb: "write", Path: "sys/leases/renew", Input: input})
			if err != nil {
				return err
			}
			showWarnings(c, r)
			l := r.GetLease()
			return show(c, leaseView{l.GetId(), l.GetTtl(), l.GetTtl(), l.GetRenewable()}, linef("It lasts for %s.", span.String(time.Duration(l.GetTtl())*time.Second)))
		},
	}
	c.Flags().Var(&increment, "increment", "how long from now; as a rule as long as at first")
	return c
}

func leaseRevoke() *cobra.Command {
	var below, force bool
	held := map[string]*bool{"entity": new(bool), "token": new(bool), "certificate": new(bool)}
	c := &cobra.Command{
		Use: "revoke ID...", Short: "Take back at once what leases cover", Args: positional("ID..."),
		Example: `  conclave lease revoke database/creds/readonly/2c9b8f3a61d04e57a1b2c3d4
  conclave lease revoke --entity 5d1f0a92c3b84e67a0d9e8f7     # all that this entity and its tokens hold
  conclave read sys/leases/top                                # who holds the most`,
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			if (below || force) && len(args) == 1 {
				return revokeBelow(c, cluster, trimSlash(args[0]), force)
			} else if below || force {
				return usage("--prefix and --force take one path")
			}
			for kind, wanted := range held {
				if *wanted && len(args) == 1 {
					return revokeHeld(c, cluster, kind, args[0])
				} else if *wanted {
					return usage("--%s takes one id", kind)
				}
			}
			return revokeAll(c, cluster, args)
		},
	}
	c.Flags().BoolVar(&below, "prefix", false, "the same as revoke-prefix")
	c.Flags().BoolVar(&force, "force", false, "the same as revoke-force")
	c.Flags().BoolVar(held["entity"], "entity", false, "ID is that of an entity: revoke all leases that it and its tokens hold")
	c.Flags().BoolVar(held["token"], "token", false, "ID is the accessor of a token: revoke all leases that it holds")
	c.Flags().BoolVar(held["certificate"], "certificate", false, "ID is the serial number of a client certificate: revoke all leases that it holds")
	c.MarkFlagsMutuallyExclusive("prefix", "entity", "token", "certificate")
	c.MarkFlagsMutuallyExclusive("force", "entity", "token", "certificate")
	return withYes(c)
}

func revokeHeld(c *cobra.Command, cluster *client.Client, kind, id string) error {
	if err := confirm(c, "All leases that the %s %s holds end, and what they cover is taken back.", kind, printable(id)); err != nil {
		return err
	}
	output, err := callWithWarnings(c, cluster, "sys/leases/revoke-holder/"+kind+"/"+id, nil)
	if err != nil {
		return err
	}
	var revoked struct {
		Leases int64 `json:"lease_count"`
	}
	if err := json.Unmarshal(output, &revoked); err != nil {
		return err
	}
	if revoked.Leases == 0 {
		return show(c, output, linef("The %s %s holds no leases.", kind, printable(id)))
	}
	return show(c, output, linef("Revoked: %d.", revoked.Leases))
}

// revokeAll goes on after a lease that cannot be revoked, so that the others do not outlive it.
func revokeAll(c *cobra.Command, cluster *client.Client, ids []string) error {
	revoked, failures := []string{}, []error{}
	for _, id := range ids {
		_, err := callWithWarnings(c, cluster, "sys/leases/revoke", map[string]string{"lease_id": id})
		if errors.Is(err, client.ErrNotFound) {
			err = fmt.Errorf("%w; `conclave lease revoke-prefix` revokes all below a path", err)
		}
		if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", printable(id), err))
			continue
		}
		revoked = append(revoked, id)
	}
	if len(revoked) == 0 {
		return errors.Join(failures...)
	}
	return errors.Join(append(failures, show(c, map[string]any{"revoked": revoked}, linef("Revoked: %d.", len(revoked))))...)
}

func leaseRevokeBelow(name, short, long string) *cobra.Command {
	return withYes(&cobra.Command{
		Use: name + " PREFIX", Short: short, Long: short + ".\n\n" + long, Args: positional("PREFIX"),
		Example: "  conclave lease " + name + " database/creds/readonly",
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			return revokeBelow(c, cluster, trimSlash(args[0]), name == "revoke-force")
		},
	})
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
		if err := confirm(c, "All leases below %s end, and what they cover is taken back.", printable(path)); err != nil {
			return err
		}
		if _, err := callWithWarnings(c, cluster, "sys/leases/revoke-prefix/"+path, nil); err != nil {
			return err
		}
		text := line("Revoked.")
		if unknown == nil && len(found) == 0 {
			text = linef("There were no leases below %s.", printable(path))
		}
		return show(c, map[string]string{"revoked": path}, text)
	}
	if err := confirm(c, "All leases below %s are forgotten. What they cover stays at the target.", printable(path)); err != nil {
		return err
	}
	all, text := []remaining{}, newTable("REMAINS", "LEASE")
	for more := true; more; {
		output, err := callWithWarnings(c, cluster, "sys/leases/revoke-force/"+path, nil)
		if err != nil {
			return err
		}
		var page struct {
			Leases []remaining `json:"leases"`
			More   bool        `json:"more"`
		}
		if err := json.Unmarshal(output, &page); err != nil {
			return err
		}
		for _, l := range page.Leases {
			text.add(l.Subject, l.ID)
		}
		all, more = append(all, page.Leases...), page.More
	}
	if len(all) == 0 {
		return show(c, all, line("Nothing remains."))
	}
	return show(c, all, text)
}

// callWithWarnings writes to a path, and shows what the caller should know of it.
func callWithWarnings(c *cobra.Command, cluster *client.Client, path string, input any) (json.RawMessage, error) {
	text, err := json.Marshal(input)
	if err != nil {
		return nil, err
	}
	r, err := cluster.Generic().Call(c.Context(), &conclavev1.CallRequest{Verb: "write", Path: path, Input: text})
	if err == nil {
		showWarnings(c, r)
	}
	return r.GetOutput(), err
}
