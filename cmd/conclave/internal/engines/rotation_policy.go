package engines

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

const rotationPolicies = "sys/rotation/policies"

func rotationPolicy() *cobra.Command {
	var dryRun bool
	c := &cobra.Command{
		Use: "policy create|list|show|delete [NAME [VALUE]...]", Short: "Create, list, show or delete rotation policies", Args: cli.Positional("[NAME]", "[VALUE]..."),
		Long: `Create, list, show or delete rotation policies.

"create" also updates a policy. Fields that you omit are
unchanged. Before it saves a policy, the command shows what the policy would
rotate immediately. Such a rotation requires confirmation, or --yes.

Selection (an omitted field matches all; the most specific policy applies):
  path              a secret, or a pattern such as secret/app/*
  class, owner, environment, sensitivity

Timing:
  max_age           maximum age of a value, such as 90d
  renew_before      time before expiration to rotate, such as 30d
  schedule, window  when rotations can start: a cron expression such as
                    '0 3 * * SAT' or 'CRON_TZ=Europe/Berlin 0 3 * * SAT',
                    and the length of the window (default 1h)
  grace             maximum time that the previous value stays readable
                    while it is in use (default 1d)
  alerts            when to warn before a secret is due or expires
                    (default 30d,7d,1d)
  paused            true stops automatic rotation

New values:
  rotator           generate: a random value, for secrets read only from here;
                    a pattern skips values that Conclave did not generate
                    webhook: your service sets the value in the target system
                    database: accounts and connections of a database mount
                    pki: a new key and certificate, for the class tls-cert
                    aws, ldap, transit: keys and accounts of such a mount
                    (empty): manual rotation, with alerts
  webhook           name of the webhook, for rotator=webhook
  role              where to issue, for rotator=pki, such as pki/issue/web
  password_policy   password policy for generated values`,
		Example: `  conclave rotation policy create app path='secret/app/*' class=password max_age=90d rotator=generate --dry-run
  conclave rotation policy create certificates class=tls-cert renew_before=30d
  conclave rotation policy create web path='secret/web/*' renew_before=30d rotator=pki role=pki/issue/web
  conclave rotation policy create prod-keys path='secret/prod/*' class=api-key environment=prod max_age=30d rotator=webhook webhook=keys schedule='0 3 * * SAT'
  conclave rotation policy delete app`,
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, args []string) error {
			verb, args, err := cli.CutVerb(c, args, rotationPolicies, new(conclavev1.RotationPolicy))
			if err != nil {
				return err
			}
			if verb == "create" && len(args) == 1 {
				return cli.Usagef("specify the fields of the policy, such as max_age=90d")
			}
			if len(args) == 0 {
				return listRotationPolicies(c, cluster)
			}
			path := rotationPolicies + "/" + cli.TrimSlash(args[0])
			switch {
			case dryRun && len(args) == 1:
				return cli.Usagef("--dry-run requires the fields of a policy")
			case verb == "delete":
				if err := cli.Confirm(c, "This deletes the rotation policy %s. Its secrets pass to any other policy that matches them, which rotates those that are due.", cli.Printable(args[0])); err != nil {
					return err
				}
				if err := cli.Call(c, "delete", path, nil, nil); err != nil {
					return err
				}
				return cli.Show(c, map[string]string{"deleted": args[0]}, cli.Linef("Deleted the rotation policy %s.", cli.Printable(args[0])))
			case len(args) == 1:
				output, err := cluster.Call(c.Context(), "read", path, nil)
				if err != nil {
					return err
				}
				return showRotationPolicy(c, output)
			}
			input, err := cli.ReadFields(c, args[1:])
			if err != nil {
				return err
			}
			return writeRotationPolicy(c, cluster, args[0], input, dryRun)
		}),
	}
	c.Flags().BoolVar(&dryRun, "dry-run", false, "show what the policy would change, and do not save it")
	return cli.WithYes(c)
}

// writeRotationPolicy asks before a policy rotates anything immediately.
func writeRotationPolicy(c *cobra.Command, cluster *client.Client, name string, input cli.Fields, dryRun bool) error {
	path := rotationPolicies + "/" + cli.TrimSlash(name)
	preview := new(conclavev1.RotationPreview)
	err := cli.Request(c.Context(), cluster, "write", path+"/preview", input, preview)
	switch previewed := previewText(preview); {
	case err != nil && (dryRun || !errors.Is(err, client.ErrDenied)):
		return err
	case dryRun:
		return cli.ShowMessage(c, preview, append(previewed, cli.Linef("The policy would apply to %s. Nothing was changed.", cli.Plural(preview.GetApplies().GetCount(), "secret"))))
	case err != nil:
		err = cli.Confirm(c, "The effect of this policy cannot be previewed: %s. It may rotate secrets immediately.", err)
	case preview.GetRotates().GetCount() > 0:
		c.PrintErrln(previewed)
		err = cli.Confirm(c, "Saving this policy replaces the values of %s.", cli.Plural(preview.GetRotates().GetCount(), "secret"))
	default:
		c.PrintErr(previewed)
	}
	if err != nil {
		return err
	}
	if _, err := cluster.Call(c.Context(), "write", path, input); err != nil {
		return err
	}
	text := fmt.Sprintf("Saved the rotation policy %s.", cli.Printable(name))
	if applies := preview.GetApplies(); applies != nil {
		if text += fmt.Sprintf(" It applies to %s.", cli.Plural(applies.Count, "secret")); applies.Count == 0 && input.Values["path"] != nil {
			text += " To match a directory, use a path such as secret/app/*, without data/."
		}
		if skipped := preview.GetSkips().GetCount(); skipped > 0 {
			text += fmt.Sprintf(" Its rotator cannot rotate %d of them.", skipped)
		}
	}
	return cli.Show(c, map[string]string{"written": name}, cli.Line(text))
}

// maxPreviewed is how many secrets of each group the text of a preview names.
const maxPreviewed = 20

func previewText(p *conclavev1.RotationPreview) (text cli.Sections) {
	for _, g := range []struct {
		title string
		*conclavev1.RotationPreview_Group
	}{
		{"Already due, so rotated as soon as the schedule allows", p.Rotates},
		{"Taken over from another policy", p.Takes},
		{"Under a weaker policy than their class or labels have", p.Weakens},
		{"Skipped", p.Skips},
	} {
		if g.GetCount() == 0 {
			continue
		}
		named := g.Secrets[:min(len(g.Secrets), maxPreviewed)]
		lines := fmt.Sprintf("%s: %s", g.title, cli.Plural(g.Count, "secret"))
		for _, s := range named {
			lines += fmt.Sprintf("\n  %s: %s", cli.Printable(s.Path), cli.Printable(s.Detail))
		}
		if more := int(g.Count) - len(named); more > 0 {
			lines += fmt.Sprintf("\n  and %d more", more)
		}
		text = append(text, cli.Line(lines))
	}
	return text
}

// listRotationPolicies shows only the names of policies that the caller cannot read.
func listRotationPolicies(c *cobra.Command, cluster *client.Client) error {
	output, err := cluster.Call(c.Context(), "list", rotationPolicies, nil)
	var names struct{ Keys []string }
	if err == nil {
		err = json.Unmarshal(output, &names)
	}
	if err != nil {
		return err
	}
	if len(names.Keys) == 0 || cli.Format(c) == "json" || cli.Format(c) == "yaml" {
		return cli.ShowList(c, output)
	}
	t := cli.NewTable("NAME", "SELECTS", "MAX AGE", "RENEW BEFORE", "ROTATOR", "STATE")
	for _, name := range names.Keys {
		p, err := cluster.Rotation().Policy(c.Context(), name)
		switch {
		case errors.Is(err, client.ErrDenied), errors.Is(err, client.ErrNotFound):
			t.Add(name, "", "", "", "", "")
		case err != nil:
			return err
		default:
			t.Add(policyRow(p)...)
		}
	}
	return cli.Show(c, output, t)
}
