package access

import (
	"cmp"
	"fmt"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

func readHistory(c *cobra.Command, name string, in *conclavev1.PolicyHistoryRequest) (*conclavev1.PolicyHistory, error) {
	return cli.CallRoute(c, "read", "sys/policies/history/"+name, in, new(conclavev1.PolicyHistory))
}

// readVersion returns a version of a policy with its changes since another. 0 is the newest version
// for to, and the one before to for from.
func readVersion(c *cobra.Command, name string, from, to uint32) (*conclavev1.PolicyVersion, error) {
	if to == 0 {
		h, err := readHistory(c, name, nil)
		if err != nil {
			return nil, err
		}
		to = h.Versions[len(h.Versions)-1].Version
	}
	h, err := readHistory(c, name, &conclavev1.PolicyHistoryRequest{From: from, Version: to})
	if err != nil {
		return nil, err
	}
	return h.Versions[0], nil
}

func policyHistory() *cobra.Command {
	return &cobra.Command{
		Use: "history NAME", Short: "List the versions of a policy", Args: cli.Positional("NAME"), ValidArgsFunction: completePolicies,
		RunE: func(c *cobra.Command, args []string) error {
			h, err := readHistory(c, args[0], nil)
			if err != nil {
				return err
			}
			text := cli.NewTable("VERSION", "CHANGE", "AUTHOR", "TIME")
			for _, v := range h.Versions {
				change, when := "written", "not recorded"
				if v.Deleted {
					change = "deleted"
				}
				if v.Time != nil {
					when = cli.FormatTime(v.Time.AsTime())
				}
				text.Add(fmt.Sprint(v.Version), change, v.Author, when)
			}
			if h.Dropped {
				cli.Warn(c, "older versions are no longer kept")
			}
			return cli.ShowMessage(c, h, text)
		},
	}
}

func policyDiff() *cobra.Command {
	var from, to uint32
	c := &cobra.Command{
		Use: "diff NAME", Short: "Show the changes between two versions of a policy", Args: cli.Positional("NAME"), ValidArgsFunction: completePolicies,
		Example: `  conclave policy diff billing
  conclave policy diff billing --from 2 --to 5`,
		RunE: func(c *cobra.Command, args []string) error {
			v, err := readVersion(c, args[0], from, to)
			if err != nil {
				return err
			}
			return cli.ShowMessage(c, v, printableLines(cmp.Or(v.Diff, "The versions are identical.")))
		},
	}
	c.Flags().Uint32Var(&from, "from", 0, "the earlier `version` (default: the one before --to)")
	c.Flags().Uint32Var(&to, "to", 0, "the later `version` (default: the newest)")
	return c
}

func policyRollback() *cobra.Command {
	var version uint32
	c := &cobra.Command{
		Use: "rollback NAME", Short: "Write an earlier version of a policy again", Args: cli.Positional("NAME"), ValidArgsFunction: completePolicies,
		Example: "  conclave policy rollback billing --version 3",
		RunE: func(c *cobra.Command, args []string) error {
			if version == 0 {
				return cli.Usagef("specify --version; `conclave policy history %s` lists the versions", advice.Quote(args[0]))
			}
			return rollBack(c, args[0], version)
		},
	}
	c.Flags().Uint32Var(&version, "version", 0, "the `version` to restore")
	return cli.WithYes(c)
}

func rollBack(c *cobra.Command, name string, version uint32) error {
	newest, err := readVersion(c, name, 0, 0)
	if err != nil {
		return err
	}
	v, err := readVersion(c, name, newest.Version, version)
	if err != nil {
		return err
	}
	if v.Deleted {
		return fmt.Errorf("version %d is a deletion; choose another version, or use `conclave policy delete`", version)
	}
	c.PrintErr(printableLines(v.Diff))
	if err := cli.Confirm(c, "This changes the policy %s immediately.", name); err != nil {
		return err
	}
	if _, err := cli.CallRoute(c, "write", "sys/policies/acl/"+name, &conclavev1.WritePolicyRequest{Policy: v.Policy}, new(conclavev1.Nothing)); err != nil {
		return err
	}
	return cli.Show(c, map[string]any{"name": name, "restored_version": version}, cli.Linef("Restored version %d of the policy %s.", version, name))
}
