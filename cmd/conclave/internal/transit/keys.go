package transit

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/span"
)

// key is the description of a key.
type key struct {
	Type          string `json:"type"`
	Latest        uint32 `json:"latest_version"`
	Pending       uint32 `json:"pending_version"`
	MinDecryption uint32 `json:"min_decryption_version"`
	MinEncryption uint32 `json:"min_encryption_version"`
	Period        int64  `json:"auto_rotate_period"`
	Derived       bool   `json:"derived"`
	Convergent    bool   `json:"convergent_encryption"`
	Exportable    bool   `json:"exportable"`
	Deletable     bool   `json:"deletion_allowed"`
	Disabled      bool   `json:"disabled"`
	Owner         string `json:"owner"`
	Environment   string `json:"environment"`
}

func createCommand() *cobra.Command {
	var kind, owner, environment string
	var derived, convergent, exportable bool
	var period cli.Duration
	c := onKey(&cobra.Command{
		Use: "create KEY", Short: "Create a key", Args: cli.Positional("KEY"),
		Long: `Create a key.

Encryption: aes256-gcm96, aes128-gcm96, chacha20-poly1305, xchacha20-poly1305
Encryption to a public key: mlkem768-x25519, rsa-2048, rsa-3072, rsa-4096
Signatures: ed25519, ecdsa-p256, ecdsa-p384, ecdsa-p521, the RSA types,
mldsa-44, mldsa-65, mldsa-87
HMAC only: hmac`,
		Example: "  conclave transit create orders --rotate-every 90d --owner payments\n  conclave transit create releases --type mldsa-65",
	}, func(t *target, _ []string) error {
		input := map[string]any{
			"type": kind, "derived": derived || convergent, "convergent_encryption": convergent, "exportable": exportable,
			"auto_rotate_period": period.Seconds(), "owner": owner, "environment": environment,
		}
		if kind == "hmac" {
			input["key_size"] = 32
		}
		var k key
		existed := cli.InterceptWarning(t.Command, "already existed")
		out, err := t.call("write", "", input, &k)
		if *existed {
			return fmt.Errorf("the key %s already exists; see 'conclave transit show %[1]s'", advice.Quote(t.shown()))
		}
		if err != nil {
			return err
		}
		return cli.Show(t.Command, out, cli.Linef("Created the %s key %s.", k.Type, t.shown()))
	})
	c.Flags().StringVar(&kind, "type", "aes256-gcm96", "key type")
	c.Flags().BoolVar(&derived, "derived", false, "derive a separate key for each context")
	c.Flags().BoolVar(&convergent, "convergent", false, "encrypt equal plaintexts to equal ciphertexts; implies --derived")
	c.Flags().BoolVar(&exportable, "exportable", false, "allow exports of the key, permanently")
	c.Flags().Var(&period, "rotate-every", "rotate the key automatically at this interval")
	c.Flags().StringVar(&owner, "owner", "", "owner label")
	c.Flags().StringVar(&environment, "env", "", "environment label")
	return c
}

func listCommand() *cobra.Command {
	var deleted bool
	c := &cobra.Command{
		Use: "list [MOUNT]", Short: "List keys", Args: cobra.MaximumNArgs(1), Example: "  conclave transit list",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, args []string) error {
			directory := map[bool]string{false: "/keys", true: "/deleted"}[deleted]
			out, err := cluster.Call(c.Context(), "list", cli.TrimSlash(append(args, "transit")[0])+directory, nil)
			if err != nil {
				return err
			}
			return cli.ShowList(c, out)
		}),
	}
	c.Flags().BoolVar(&deleted, "deleted", false, "list the IDs of the keys that wait for their destruction")
	return c
}

func showCommand() *cobra.Command {
	return onKey(&cobra.Command{
		Use: "show KEY", Short: "Show the settings and versions of a key", Args: cli.Positional("KEY"), Example: "  conclave transit show orders",
	}, func(t *target, _ []string) error {
		var k key
		out, err := t.call("read", "", nil, &k)
		if err != nil {
			return err
		}
		facts := cli.Facts{
			{"Key", t.shown()},
			{"Type", k.Type},
			{"Latest version", fmt.Sprint(k.Latest)},
			{"Oldest usable version", fmt.Sprint(k.MinDecryption)},
			{"Disabled", strconv.FormatBool(k.Disabled)},
			{"Derived", strconv.FormatBool(k.Derived)},
			{"Convergent", strconv.FormatBool(k.Convergent)},
			{"Exportable", strconv.FormatBool(k.Exportable)},
			{"Deletion allowed", strconv.FormatBool(k.Deletable)},
		}
		if k.Pending != 0 {
			facts = append(facts, [2]string{"Pending version", fmt.Sprintf("%d, once a snapshot or the follower cluster holds it", k.Pending)})
		}
		if k.Period != 0 {
			facts = append(facts, [2]string{"Rotates every", span.String(time.Duration(k.Period) * time.Second)})
		}
		for _, label := range [][2]string{{"Owner", k.Owner}, {"Environment", k.Environment}} {
			if label[1] != "" {
				facts = append(facts, label)
			}
		}
		return cli.Show(t.Command, out, facts)
	})
}

func rotateCommand() *cobra.Command {
	return onKey(&cobra.Command{
		Use: "rotate KEY", Short: "Add a version to a key", Args: cli.Positional("KEY"), Example: "  conclave transit rotate orders",
		Long: `Add a version to a key.

The new version encrypts and signs immediately. Earlier versions still decrypt
and verify until you retire them.`,
	}, func(t *target, _ []string) error {
		var k key
		out, err := t.call("write", "/rotate", nil, &k)
		if err != nil {
			return err
		}
		return cli.Show(t.Command, out, cli.Linef("Rotated %s to version %d.", t.shown(), k.Latest))
	})
}

type usage struct {
	Versions []struct {
		Version         uint32 `json:"version"`
		Totals, Callers []struct {
			Operation, Caller string
			CallerID          string `json:"caller_id"`
			Count             uint64
			Last              time.Time
		}
	} `json:"versions"`
	Missing []string `json:"missing_nodes"`
	Next    string   `json:"next_after"`
}

// uses are those of a key's versions.
type uses struct {
	table    cli.Table
	versions []json.RawMessage
	// incomplete is set if a node has not responded.
	incomplete bool
}

// usage returns the uses of the versions below one as a table, and all uses as JSON.
func (t *target) usage(below uint32) (uses, error) {
	table, all, incomplete := cli.NewTable("VERSION", "OPERATION", "CALLER", "COUNT", "LAST USED"), []json.RawMessage{}, false
	for after := "0"; after != ""; {
		var page usage
		var raw struct{ Versions []json.RawMessage }
		out, err := t.call("read", "/usage", map[string]string{"after": after}, &page)
		if err != nil {
			return uses{}, err
		}
		if err := json.Unmarshal(out, &raw); err != nil {
			return uses{}, err
		}
		all, after = append(all, raw.Versions...), page.Next
		for _, node := range page.Missing {
			cli.Warn(t.Command, "The latest uses on the node "+node+" are missing")
			incomplete = true
		}
		for _, v := range page.Versions {
			for _, total := range v.Totals {
				if v.Version >= below {
					break
				}
				for _, u := range v.Callers {
					if u.Operation == total.Operation {
						table.Add(fmt.Sprint(v.Version), u.Operation, cmp.Or(u.Caller, "(unnamed, such as "+u.CallerID+")"), fmt.Sprint(u.Count), cli.FormatTime(u.Last))
						total.Count -= min(u.Count, total.Count)
					}
				}
				if total.Count > 0 {
					table.Add(fmt.Sprint(v.Version), total.Operation, "(others)", fmt.Sprint(total.Count), cli.FormatTime(total.Last))
				}
			}
		}
	}
	return uses{table, all, incomplete}, nil
}

func usageCommand() *cobra.Command {
	return onKey(&cobra.Command{
		Use: "usage KEY", Short: "Show who uses each version of a key", Args: cli.Positional("KEY"), Example: "  conclave transit usage orders",
	}, func(t *target, _ []string) error {
		u, err := t.usage(1 << 31)
		if err != nil {
			return err
		}
		err = cli.Show(t.Command, map[string]any{"versions": u.versions}, u.table.Or(cli.Linef("No use of %s is recorded.", t.shown())))
		if err == nil && u.incomplete {
			return cli.ErrReported
		}
		return err
	})
}

// confirm shows the uses of the versions below one, and asks.
func (t *target) confirm(below uint32, format string, args ...any) error {
	u, err := t.usage(below)
	switch {
	case errors.Is(err, client.ErrDenied):
		cli.Warn(t.Command, "You may not read who uses the key")
	case err != nil:
		return err
	case len(u.table) > 1:
		fmt.Fprintln(t.ErrOrStderr(), u.table)
	}
	return cli.Confirm(t.Command, format, args...)
}

func retireCommand() *cobra.Command {
	var before uint32
	var destroy bool
	c := onKey(&cobra.Command{
		Use: "retire KEY", Short: "Stop old versions from decrypting and verifying", Args: cli.Positional("KEY"),
		Long: `Stop old versions from decrypting and verifying.

The command shows who has used those versions, and asks for confirmation. To
undo it, lower min_decryption_version in the key's config. With --destroy, it
cannot be undone.`,
		Example: "  conclave transit retire orders --before 3",
	}, func(t *target, _ []string) error {
		var k key
		if _, err := t.call("read", "", nil, &k); err != nil {
			return err
		}
		if before == 0 {
			before = k.Latest
		}
		if before < 2 || before > k.Latest {
			return fmt.Errorf("nothing to retire: --before must be between 2 and the latest version, %d", k.Latest)
		}
		effect := map[bool]string{false: "stop decrypting and verifying", true: "be destroyed permanently"}[destroy]
		if err := t.confirm(before, "The versions of %s before %d will %s.", t.shown(), before, effect); err != nil {
			return err
		}
		minimum := max(before, k.MinDecryption)
		out, err := t.call("write", "/config", map[string]any{"min_decryption_version": minimum, "min_encryption_version": max(minimum, k.MinEncryption)}, nil)
		if err == nil && destroy {
			out, err = t.call("write", "/trim", map[string]any{"min_available_version": before}, nil)
		}
		if err != nil {
			return err
		}
		return cli.Show(t.Command, out, cli.Linef("%s the versions of %s before %d.", map[bool]string{false: "Retired", true: "Destroyed"}[destroy], t.shown(), before))
	})
	c.Flags().Uint32Var(&before, "before", 0, "oldest `version` to keep (default: the latest)")
	c.Flags().BoolVar(&destroy, "destroy", false, "also destroy the retired versions")
	return cli.WithYes(c)
}

// switchCommand is "disable" or "enable".
func switchCommand(verb string) *cobra.Command {
	disabled := verb == "disable"
	short := map[bool]string{true: "Reject every use of a key", false: "Allow the use of a disabled key"}[disabled]
	return onKey(&cobra.Command{
		Use: verb + " KEY", Short: short, Args: cli.Positional("KEY"), Example: "  conclave transit " + verb + " orders",
	}, func(t *target, _ []string) error {
		out, err := t.call("write", "/config", map[string]bool{"disabled": disabled}, nil)
		if err != nil {
			return err
		}
		return cli.Show(t.Command, out, cli.Linef("%s %s.", map[bool]string{true: "Disabled", false: "Enabled"}[disabled], t.shown()))
	})
}

func deleteCommand() *cobra.Command {
	return cli.WithYes(onKey(&cobra.Command{
		Use: "delete KEY", Short: "Delete a key", Args: cli.Positional("KEY"),
		Long: `Delete a key.

The key's config must have deletion_allowed=true. The key stops working
immediately, and is destroyed after the mount's waiting period, 7d by default.`,
		Example: "  conclave write transit/keys/orders/config deletion_allowed=true\n  conclave transit delete orders",
	}, func(t *target, _ []string) error {
		if err := t.confirm(1<<31, "Nothing that %s has encrypted can be decrypted after its deletion.", t.shown()); err != nil {
			return err
		}
		if _, err := t.call("delete", "", nil, nil); err != nil {
			return err
		}
		return cli.Show(t.Command, map[string]string{"deleted": t.key().Path()},
			cli.Linef("Deleted %s. Until the mount's waiting period ends, 'conclave transit undelete' restores it.", t.shown()))
	}))
}

func undeleteCommand() *cobra.Command {
	var id string
	c := onKey(&cobra.Command{
		Use: "undelete KEY", Short: "Restore a deleted key during its waiting period", Args: cli.Positional("KEY"), Example: "  conclave transit undelete orders",
	}, func(t *target, _ []string) error {
		out, err := t.call("write", "/undelete", map[string]string{"id": id}, nil)
		if err != nil {
			return err
		}
		return cli.Show(t.Command, out, cli.Linef("Undeleted %s.", t.shown()))
	})
	c.Flags().StringVar(&id, "id", "", "ID from 'conclave transit list --deleted' (default: the last deletion)")
	return c
}
