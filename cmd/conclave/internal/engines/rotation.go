package engines

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// RotationCommand returns "conclave rotation".
func RotationCommand() *cobra.Command {
	c := cli.Group("rotation", "Manage secret rotation",
		append(rotationReportCommands(), rotationPolicy(), rotationWhy(), rotationImpact(), rotationNow(), rotationPause("pause", true), rotationPause("resume", false),
			rotationExcept(), rotationApprove())...)
	c.Long = c.Short + `.

A rotation policy selects secrets by path and labels. It sets their maximum age
and the rotator that creates new values. The previous value stays readable until
all its readers have the new one, or the grace period expires.`
	c.Example = `  conclave rotation policy app path='secret/app/*' max_age=90d rotator=generate
  conclave rotation why secret/app/db       # policy and due date
  conclave rotation impact secret/app/db    # who uses the secret
  conclave rotation now secret/app/db
  conclave rotation report`
	return c
}

func rotationPolicy() *cobra.Command {
	var remove bool
	c := &cobra.Command{
		Use: "policy [NAME [VALUE]...]", Short: "Write, show, list or delete rotation policies", Args: cli.Positional("[NAME]", "[VALUE]..."),
		Long: `Write, show, list or delete rotation policies. With only NAME, the command shows
the policy. Without arguments, it lists all policies. Fields that you omit are
unchanged.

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
  rotator           generate: a random value, for secrets read only from here
                    webhook: your service sets the value in the target system
                    database: accounts and connections of a database mount
                    (empty): manual rotation, with alerts
  webhook           name of the webhook, for rotator=webhook
  password_policy   password policy for generated values`,
		Example: `  conclave rotation policy app path='secret/app/*' max_age=90d rotator=generate
  conclave rotation policy certificates class=tls-cert renew_before=30d
  conclave rotation policy prod-keys path='secret/prod/*' class=api-key environment=prod max_age=30d rotator=webhook webhook=keys schedule='0 3 * * SAT'
  conclave rotation policy app --delete`,
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			const all = "sys/rotation/policies"
			if len(args) == 0 {
				output, err := cluster.Call(c.Context(), "list", all, nil)
				if err != nil {
					return err
				}
				return cli.ShowList(c, output)
			}
			path := all + "/" + cli.TrimSlash(args[0])
			switch {
			case remove && len(args) > 1:
				return cli.Usagef("--delete accepts only a policy name")
			case remove:
				if err := cli.Confirm(c, "This deletes the rotation policy %s. It will no longer rotate its secrets.", cli.Printable(args[0])); err != nil {
					return err
				}
				if _, err := cluster.Call(c.Context(), "delete", path, nil); err != nil {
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
			if _, err := cluster.Call(c.Context(), "write", path, input); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"written": args[0]}, cli.Linef("Saved the rotation policy %s.%s", cli.Printable(args[0]), selectedBy(c, cluster, args[0], input)))
		},
	}
	c.Flags().BoolVar(&remove, "delete", false, "delete the policy")
	return cli.WithYes(c)
}

// selectedBy says for how many secrets a policy counts, if the caller may know.
func selectedBy(c *cobra.Command, cluster *client.Client, policy string, input cli.Fields) string {
	report, err := cluster.Rotation().Report(c.Context())
	if err != nil {
		return ""
	}
	n := len(slices.DeleteFunc(report.Secrets, func(s *conclavev1.RotationState) bool { return s.Policy != policy }))
	text := fmt.Sprintf(" It applies to %s that you can see.", cli.Plural(n, "secret"))
	if n == 0 && input.Values["path"] != nil {
		text += " To match a directory, use a path such as secret/app/*, without data/."
	}
	return text
}

// rotationState is what the cluster says of the rotation of a secret.
type rotationState struct {
	Path        string             `json:"path"`
	Class       string             `json:"class,omitempty"`
	Owner       string             `json:"owner,omitempty"`
	Environment string             `json:"environment,omitempty"`
	Policy      string             `json:"policy,omitempty"`
	Rotated     *time.Time         `json:"rotated,omitempty"`
	LastRead    *time.Time         `json:"last_read,omitempty"`
	Due         *time.Time         `json:"due,omitempty"`
	Planned     *time.Time         `json:"planned,omitempty"`
	Expires     *time.Time         `json:"expires,omitempty"`
	Notes       []string           `json:"notes,omitempty"`
	Step        string             `json:"step,omitempty"`
	FormerUntil *time.Time         `json:"former_until,omitempty"`
	Failure     string             `json:"failure,omitempty"`
	Exception   *rotationException `json:"exception,omitempty"`
}

type rotationException struct {
	Path        string    `json:"path"`
	Reason      string    `json:"reason"`
	Expires     time.Time `json:"expires"`
	RequestedBy string    `json:"requested_by"`
	ApprovedBy  string    `json:"approved_by,omitempty"`
}

func (e *rotationException) String() string {
	by := "not yet approved"
	if e.ApprovedBy != "" {
		by = "approved by " + e.ApprovedBy
	}
	return fmt.Sprintf("until %s: %s (requested by %s, %s)", cli.FormatTime(e.Expires), cli.Printable(e.Reason), cli.Printable(e.RequestedBy), cli.Printable(by))
}

func moment(t *time.Time) string {
	if t == nil {
		return ""
	}
	return cli.FormatTime(*t)
}

func (s *rotationState) facts() cli.Facts {
	f := cli.Facts{
		{"Path", s.Path},
		{"Policy", s.Policy},
		{"Rotated", moment(s.Rotated)},
		{"Last read", moment(s.LastRead)},
		{"Due", moment(s.Due)},
		{"Next rotation", moment(s.Planned)},
		{"Expires", moment(s.Expires)},
		{"Notes", strings.Join(s.Notes, ", ")},
		{"Step", s.Step},
		{"Previous value until", moment(s.FormerUntil)},
		{"Last failure", s.Failure},
	}
	if s.Exception != nil {
		f = append(f, [2]string{"Exception", s.Exception.String()})
	}
	return f
}

// rotationCall reaches a path below sys/rotation/ about a secret.
func rotationCall(c *cobra.Command, verb, what, path string, input, answer any) error {
	cluster, err := cli.Connect(c)
	if err != nil {
		return err
	}
	return rotationAsk(c, cluster, verb, what, path, input, answer)
}

func rotationAsk(c *cobra.Command, cluster *client.Client, verb, what, path string, input, answer any) error {
	output, err := cluster.Call(c.Context(), verb, "sys/rotation/"+what+"/"+cli.TrimSlash(path), input)
	if err != nil || answer == nil {
		return err
	}
	return json.Unmarshal(output, answer)
}

func rotationWhy() *cobra.Command {
	return &cobra.Command{
		Use: "why PATH", Short: "Show which policy applies to a secret and when it is due", Args: cli.Positional("PATH"),
		Example: "  conclave rotation why secret/app/db",
		RunE: func(c *cobra.Command, args []string) error {
			var out struct {
				State    rotationState `json:"state"`
				Policies []struct {
					Policy struct {
						Name string `json:"name"`
					} `json:"policy"`
					Reason string `json:"reason"`
				} `json:"policies"`
			}
			if err := rotationCall(c, "read", "why", args[0], nil, &out); err != nil {
				return err
			}
			text := cli.Sections{out.State.facts()}
			if len(out.Policies) == 0 {
				text = append(text, cli.Line("No rotation policy selects this secret."))
			} else {
				t := cli.NewTable("POLICY", "REASON")
				for _, p := range out.Policies {
					t.Add(p.Policy.Name, p.Reason)
				}
				text = append(text, t)
			}
			return cli.Show(c, out, text)
		},
	}
}

type rotationImpactView struct {
	State   rotationState `json:"state"`
	Readers []struct {
		Kind    string    `json:"kind"`
		ID      string    `json:"id"`
		Name    string    `json:"name"`
		Last    time.Time `json:"last"`
		Version uint32    `json:"version,omitempty"`
	} `json:"readers,omitempty"`
	Advice []string `json:"advice"`
}

func (v *rotationImpactView) text() cli.Sections {
	text := cli.Sections{cli.Line(strings.Join(v.Advice, "\n"))}
	if len(v.Readers) > 0 {
		t := cli.NewTable("KIND", "NAME", "ID", "LAST READ", "VERSION")
		for _, r := range v.Readers {
			t.Add(r.Kind, r.Name, r.ID, cli.FormatTime(r.Last), cli.FormatNonZero(r.Version))
		}
		text = append(text, t)
	}
	return text
}

func rotationImpact() *cobra.Command {
	return &cobra.Command{
		Use: "impact PATH", Short: "Show who is affected by rotating a secret", Args: cli.Positional("PATH"),
		Example: "  conclave rotation impact secret/app/db",
		RunE: func(c *cobra.Command, args []string) error {
			var out rotationImpactView
			if err := rotationCall(c, "read", "impact", args[0], nil, &out); err != nil {
				return err
			}
			return cli.Show(c, out, out.text())
		},
	}
}

func rotationNow() *cobra.Command {
	var input struct {
		Compromised bool `json:"compromised"`
		DryRun      bool `json:"dry_run"`
	}
	c := &cobra.Command{
		Use: "now PATH", Short: "Rotate a secret immediately", Args: cli.Positional("PATH"),
		Example: "  conclave rotation now secret/app/db --dry-run\n  conclave rotation now secret/app/db\n  conclave rotation now secret/app/db --compromised   # no grace period",
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			if input.Compromised && !input.DryRun {
				if err := cli.Confirm(c, "This immediately invalidates the previous value of %s. Applications that have not read the new value will fail.", cli.Printable(args[0])); err != nil {
					return err
				}
			}
			var out rotationImpactView
			if err := rotationAsk(c, cluster, "write", "rotate", args[0], input, &out); err != nil || input.DryRun {
				if err == nil {
					err = cli.Show(c, out, out.text())
				}
				return err
			}
			state, err := awaitRotation(c, cluster, args[0], input.Compromised)
			if err != nil {
				return err
			}
			return cli.Show(c, state, cli.Sections{cli.Linef("Rotated %s.", cli.Printable(args[0])), state.facts()})
		},
	}
	c.Flags().BoolVar(&input.Compromised, "compromised", false, "the value has leaked; invalidate it without a grace period")
	c.Flags().BoolVar(&input.DryRun, "dry-run", false, "show who is affected, and change nothing")
	return cli.WithYes(c)
}

// awaitRotation waits until the new value is the current one, and a compromised one has ended.
func awaitRotation(c *cobra.Command, cluster *client.Client, path string, compromised bool) (*rotationState, error) {
	cli.Spinner.Start("waiting for the new value")
	limit, _ := c.Flags().GetDuration("timeout")
	for end := time.Now().Add(limit); ; time.Sleep(200 * time.Millisecond) {
		var out struct {
			State rotationState `json:"state"`
		}
		if err := rotationAsk(c, cluster, "read", "why", path, nil, &out); err != nil {
			return nil, err
		}
		switch s := &out.State; {
		case s.Failure != "" && s.Step != "" && s.Step != "undo":
			return nil, fmt.Errorf("the step %s failed and will be retried: %s; check with `conclave rotation why %s`", s.Step, s.Failure, cli.Printable(path))
		case s.Failure != "":
			return nil, fmt.Errorf("the rotation failed: %s; the current value is unchanged", s.Failure)
		case s.Step == "" || s.Step == "grace" && !compromised:
			return s, nil
		case time.Now().After(end):
			return nil, fmt.Errorf("the rotation is still in progress (step %s); check with `conclave rotation why %s`", s.Step, cli.Printable(path))
		}
	}
}

func rotationPause(name string, paused bool) *cobra.Command {
	short, done := "Resume automatic rotation of a secret", "Resumed automatic rotation of %s."
	if paused {
		short, done = "Pause automatic rotation of a secret", "Paused automatic rotation of %s. Run `conclave rotation resume` to resume it."
	}
	return &cobra.Command{
		Use: name + " PATH", Short: short, Args: cli.Positional("PATH"), Example: "  conclave rotation " + name + " secret/app/db",
		RunE: func(c *cobra.Command, args []string) error {
			if err := rotationCall(c, "write", "pause", args[0], map[string]bool{"paused": paused}, nil); err != nil {
				return err
			}
			return cli.Show(c, map[string]bool{"paused": paused}, cli.Linef(done, cli.Printable(args[0])))
		},
	}
}

func rotationExcept() *cobra.Command {
	var reason string
	var until cli.Time
	var end bool
	c := &cobra.Command{
		Use: "except PATH", Short: "Request an exception from a rotation policy", Args: cli.Positional("PATH"),
		Long: `Request an exception from a rotation policy.

The exception takes effect when another person approves it, and lasts until it
expires. The secret stays in the rotation report.`,
		Example: "  conclave rotation except secret/app/legacy --reason 'the vendor changes it manually' --until 2027-03-31\n  conclave rotation except secret/app/legacy --end",
		RunE: func(c *cobra.Command, args []string) error {
			if end {
				if err := rotationCall(c, "delete", "exceptions", args[0], nil, nil); err != nil {
					return err
				}
				return cli.Show(c, map[string]bool{"ended": true}, cli.Linef("Removed the exception for %s. Its rotation policy applies again.", cli.Printable(args[0])))
			}
			if reason == "" || time.Time(until).IsZero() {
				return cli.Usagef("an exception requires --reason and --until")
			}
			var out rotationException
			if err := rotationCall(c, "write", "exceptions", args[0], map[string]any{"reason": reason, "expires": time.Time(until)}, &out); err != nil {
				return err
			}
			return cli.Show(c, out, cli.Linef("Requested an exception. Another person must approve it: conclave rotation approve %s", cli.Printable(args[0])))
		},
	}
	c.Flags().StringVar(&reason, "reason", "", "why the secret cannot be rotated")
	c.Flags().Var(&until, "until", "when the exception expires")
	c.Flags().BoolVar(&end, "end", false, "remove the exception")
	return c
}

func rotationApprove() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "approve PATH", Short: "Approve another person's exception request", Args: cli.Positional("PATH"),
		Example: "  conclave rotation approve secret/app/legacy",
		RunE: func(c *cobra.Command, args []string) error {
			var why struct{ State rotationState }
			if err := rotationCall(c, "read", "why", args[0], nil, &why); err != nil {
				return err
			}
			e := why.State.Exception
			if e == nil {
				return errors.New("no exception has been requested for this secret")
			}
			if err := cli.Confirm(c, "%s will not be rotated %s.", cli.Printable(args[0]), e); err != nil {
				return err
			}
			if err := rotationCall(c, "write", "approve", args[0], map[string]any{"reason": e.Reason, "expires": e.Expires}, e); err != nil {
				return err
			}
			return cli.Show(c, e, cli.Linef("Approved the exception %s.", e))
		},
	})
}
