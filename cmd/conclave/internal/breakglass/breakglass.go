package breakglass

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/order"
)

const selectorHelp = `A selector is "all", or a list of terms that must all match:
  scope     namespace=team/api (includes child namespaces)
  callers   entity=NAME, group=NAME, alias=LOGIN, spiffe=PREFIX,
            certificate=SERIAL|NAME|PATTERN, token=ACCESSOR, network=CIDR,
            role=auth/approle/role/ci, read=PATH since=TIME|AGE
  secrets   path=secret/app, mount=PATH, class=, owner=, environment=,
            sensitivity=, kind=, finding=ID
  issued    role=pki/roles/NAME, issuer=pki/issuer/NAME, serial=, name=
            (TLS and SSH certificates; callers select those that they hold)
  node      node=ID

Repeat a term to match any of its values: path=secret/a path=secret/b.

Selecting a caller also selects its child tokens, its leases, and the secrets
that it can read or has read. Secret terms filter the secrets, not the callers.`

// Command returns "conclave breakglass".
func Command() *cobra.Command {
	c := cli.Group("breakglass", "Run emergency revocations and drills",
		breakGlassSetup(), breakGlassPlan(), breakGlassOrder(), breakGlassWithdraw(), breakGlassUndo(), breakGlassAccess(), breakGlassClaim(),
		breakGlassList(), breakGlassStatus(), breakGlassResume(), breakGlassAccept(), breakGlassTargets(), breakGlassTimeline(), breakGlassDrill(), breakGlassVerify())
	c.Example = `  conclave breakglass setup --approvers alice,bob,carol --threshold 2
  conclave breakglass plan group=ci environment=prod
  conclave breakglass order group=ci environment=prod --do revoke,disable,rotate --incident INC-42 --reason 'runner compromised'
  conclave approval approve --kind breakglass INC-42   # a second approver
  conclave breakglass status INC-42 --wait
  conclave breakglass drill`
	return c
}

// rootConfiguration refuses a namespace. To ignore it would let "all" mean more than it seems to.
func rootConfiguration(c *cobra.Command) (client.Config, error) {
	config, err := cli.Config(c)
	if err == nil && config.Namespace != "" {
		err = cli.Usagef("break-glass orders run in the root namespace; add --namespace '' and use the selector namespace=%s", config.Namespace)
	}
	return config, err
}

// responder is a command that is connected to the cluster.
type responder struct {
	client.BreakGlass
	*cobra.Command
	cluster *client.Client
}

func responding(run func(r responder, args []string) error) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, args []string) error {
		if _, err := rootConfiguration(c); err != nil {
			return err
		}
		cluster, err := cli.Connect(c)
		if err != nil {
			return err
		}
		return run(responder{cluster.BreakGlass(), c, cluster}, args)
	}
}

// selectorOf turns an age into the time that approvers sign.
func selectorOf(args []string) []string {
	terms := slices.Clone(args)
	for i, term := range terms {
		var age cli.Duration
		if text, ok := strings.CutPrefix(term, "since="); ok && age.Set(text) == nil {
			terms[i] = "since=" + time.Now().Add(-time.Duration(age)).UTC().Format(time.RFC3339)
		}
	}
	return terms
}

func breakGlassPlan() *cobra.Command {
	request := new(conclavev1.PlanRequest)
	c := &cobra.Command{
		Use: "plan SELECTOR...", Short: "Preview the targets and impact of an order", Args: cli.Positional("SELECTOR..."),
		Long: `Preview the targets and impact of an order. Nothing is changed. The plan also
lists what the order would leave out, and why.

` + selectorHelp,
		Example: "  conclave breakglass plan group=ci environment=prod\n  conclave breakglass plan read=secret/app/db since=7d --do revoke --limit 500",
		RunE: responding(func(r responder, args []string) error {
			request.Selector = selectorOf(args)
			plan, err := r.Plan(r.Context(), request)
			if err != nil {
				return err
			}
			return cli.ShowMessage(r.Command, plan, planText(plan))
		}),
	}
	c.Flags().StringSliceVar(&request.Actions, "do", nil, "`actions` to plan: revoke, disable, rotate, quarantine, lock, read-only, seal (default revoke,disable,rotate)")
	c.Flags().Uint32Var(&request.Limit, "limit", 20, "maximum `number` of entries to list per kind of target and per exclusion")
	return c
}

func breakGlassSetup() *cobra.Command {
	var approvers, rules []string
	var threshold uint32
	var drills cli.Duration
	p := newProposal(order.Configure)
	c := &cobra.Command{
		Use: "setup", Short: "Configure or show the approvers of orders", Args: cli.Positional(),
		Long: `Configure or show the approvers of orders. Settings that you omit are unchanged.

Approvers are operators, each with their own certificate. The initial
configuration takes effect immediately. A later change is itself an order: it
requires --incident, --reason and the approval of the current approvers.`,
		Example: `  conclave breakglass setup --approvers alice,bob,carol --threshold 2 --drill-every 90d
  conclave breakglass setup --rule 3:environment=prod --incident CHG-7 --reason 'three for production'
  conclave breakglass setup`,
		RunE: responding(func(r responder, _ []string) error {
			now, err := r.Readiness(r.Context())
			if err != nil {
				return err
			}
			given := r.Flags().Changed
			if !slices.ContainsFunc([]string{"approvers", "threshold", "rule", "drill-every"}, given) {
				return cli.ShowMessage(r.Command, now, readinessText(now))
			}
			s := cmp.Or(now.Settings, new(conclavev1.BreakGlassSettings))
			if given("approvers") {
				s.Approvers = approversOf(approvers)
			}
			if given("threshold") {
				s.Threshold = threshold
			}
			if given("drill-every") {
				s.DrillIntervalSeconds = drills.Seconds()
			}
			if given("rule") {
				if s.Rules, err = rulesOf(rules); err != nil {
					return err
				}
			}
			if err = r.SetUp(r.Context(), s); errors.Is(err, client.ErrAlreadyExists) {
				p.Settings = s
				return p.give(r)
			}
			if err != nil {
				return err
			}
			if now, err = r.Readiness(r.Context()); err != nil {
				return err
			}
			return cli.ShowMessage(r.Command, now, readinessText(now))
		}),
	}
	c.Flags().StringSliceVar(&approvers, "approvers", nil, "certificate `names` of the approvers, or NAME:SERIAL")
	c.Flags().Uint32Var(&threshold, "threshold", 0, "`number` of approvals that an order requires")
	c.Flags().StringArrayVar(&rules, "rule", nil, "require N approvals for orders that match a selector, as `N:SELECTOR`; '' removes all rules")
	c.Flags().Var(&drills, "drill-every", "raise an alarm if no drill has passed within this period")
	return p.flags(c)
}

func approversOf(texts []string) (all []*conclavev1.BreakGlassSettings_Approver) {
	for _, text := range texts {
		name, serial, _ := strings.Cut(strings.TrimSpace(text), ":")
		all = append(all, &conclavev1.BreakGlassSettings_Approver{Name: name, Serial: serial})
	}
	return all
}

func rulesOf(texts []string) (all []*conclavev1.BreakGlassSettings_Rule, err error) {
	for _, text := range texts {
		if text == "" {
			continue
		}
		count, selector, _ := strings.Cut(text, ":")
		n, err := strconv.ParseUint(count, 10, 32)
		if err != nil {
			return nil, cli.Usagef("--rule must be N:SELECTOR, such as '3:environment=prod class=api-key'")
		}
		all = append(all, &conclavev1.BreakGlassSettings_Rule{Threshold: uint32(n), Selector: strings.Fields(selector)})
	}
	return all, nil
}
