package engines

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// RotationCommand returns "conclave rotation".
func RotationCommand(more ...*cobra.Command) *cobra.Command {
	c := cli.Group("rotation", "Manage secret rotation",
		append(rotationReportCommands(), rotationPolicy(), rotationWhy(), rotationImpact(), rotationNow(), rotationFinish(), rotationCancel(), rotationPause("pause", true), rotationPause("resume", false),
			rotationExcept())...)
	c.AddCommand(more...)
	c.Long = c.Short + `.

A rotation policy selects secrets by path and labels. It sets their maximum age
and the rotator that creates new values. The previous value stays readable until
all its readers have confirmed the new one, or the grace period expires.`
	c.Example = `  conclave rotation policy create app path='secret/app/*' class=password max_age=90d rotator=generate
  conclave rotation why secret/app/db       # policy and due date
  conclave rotation impact secret/app/db    # who uses the secret
  conclave rotation now secret/app/db
  conclave rotation report`
	return c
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
	ReturningTo string             `json:"returning_to,omitempty"`
	FormerUntil *time.Time         `json:"former_until,omitempty"`
	WaitingFor  []string           `json:"waiting_for,omitempty"`
	Failure     string             `json:"failure,omitempty"`
	Exception   *rotationException `json:"exception,omitempty"`

	Kind          string          `json:"kind,omitempty"`
	Sensitivity   string          `json:"sensitivity,omitempty"`
	Compromised   *compromiseMark `json:"compromised,omitempty"`
	Obstacle      string          `json:"obstacle,omitempty"`
	Weakened      string          `json:"weakened,omitempty"`
	Pause         *pauseView      `json:"pause,omitempty"`
	Canceled      string          `json:"canceled,omitempty"`
	AcceptedUntil *time.Time      `json:"accepted_until,omitempty"`
	Warning       string          `json:"warning,omitempty"`
	Oldest        *time.Time      `json:"oldest,omitempty"`
}

type compromiseMark struct {
	Incident string    `json:"incident,omitempty"`
	By       string    `json:"by,omitempty"`
	Time     time.Time `json:"time"`
}

func (m *compromiseMark) String() string {
	if m == nil {
		return ""
	}
	return strings.TrimSuffix(fmt.Sprintf("%s by %s, incident %s", cli.FormatTime(m.Time), m.By, m.Incident), ", incident ")
}

type pauseView struct {
	Reason   string     `json:"reason,omitempty"`
	Until    *time.Time `json:"until,omitempty"`
	PausedBy string     `json:"paused_by,omitempty"`
}

func (p *pauseView) String() string {
	if p == nil {
		return ""
	}
	return fmt.Sprintf("until %s by %s: %s", cmp.Or(moment(p.Until), "further notice"), cmp.Or(p.PausedBy, "an unknown caller"), cmp.Or(p.Reason, "no reason given"))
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
		{"Oldest field", moment(s.Oldest)},
		{"Last read", moment(s.LastRead)},
		{"Due", moment(s.Due)},
		{"Next rotation", moment(s.Planned)},
		{"Expires", moment(s.Expires)},
		{"Notes", strings.Join(s.Notes, ", ")},
		{"Returning to", s.ReturningTo},
		{"Step", s.Step},
		{"Previous value until", moment(s.FormerUntil)},
	}
	for _, reader := range s.WaitingFor {
		f = append(f, [2]string{"Waiting for", reader})
	}
	f = append(f, cli.Facts{
		{"Old tokens valid until", moment(s.AcceptedUntil)},
		{"Compromised", s.Compromised.String()},
		{"Last failure", s.Failure},
		{"Warning", s.Warning},
		{"Cannot be rotated", s.Obstacle},
		{"Weakened", s.Weakened},
		{"Canceled", s.Canceled},
		{"Paused", s.Pause.String()},
	}...)
	if s.Exception != nil {
		f = append(f, [2]string{"Exception", s.Exception.String()})
	}
	return f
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
				Variables []string `json:"overdue_variables,omitempty"`
			}
			if err := cli.Call(c, "read", "sys/rotation/why/"+cli.TrimSlash(args[0]), nil, &out); err != nil {
				return err
			}
			text := cli.Sections{append(out.State.facts(), [2]string{"Overdue fields", strings.Join(out.Variables, ", ")})}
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
		Kind     string    `json:"kind"`
		ID       string    `json:"id"`
		Name     string    `json:"name"`
		Last     time.Time `json:"last"`
		Version  uint32    `json:"version,omitempty"`
		Host     string    `json:"host,omitempty"`
		Instance string    `json:"instance,omitempty"`
	} `json:"readers,omitempty"`
	Advice []string `json:"advice"`
}

func (v *rotationImpactView) text() cli.Sections {
	text := cli.Sections{cli.Line(strings.Join(v.Advice, "\n"))}
	if len(v.Readers) > 0 {
		t := cli.NewTable("KIND", "NAME", "ID", "LAST READ", "VERSION", "HOST", "INSTANCE")
		for _, r := range v.Readers {
			t.Add(r.Kind, r.Name, r.ID, cli.FormatTime(r.Last), cli.FormatNonZero(r.Version), r.Host, r.Instance)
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
			if err := cli.Call(c, "read", "sys/rotation/impact/"+cli.TrimSlash(args[0]), nil, &out); err != nil {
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
		RunE: cli.WithClient(func(c *cobra.Command, _ *client.Client, args []string) error {
			if input.Compromised && !input.DryRun {
				if err := cli.Confirm(c, "This immediately invalidates the previous value of %s. Applications that have not read the new value will fail.", cli.Printable(args[0])); err != nil {
					return err
				}
			}
			var out rotationImpactView
			if err := cli.Call(c, "write", "sys/rotation/rotate/"+cli.TrimSlash(args[0]), input, &out); err != nil || input.DryRun {
				if err == nil {
					err = cli.Show(c, out, out.text())
				}
				return err
			}
			state, err := awaitRotation(c, args[0], input.Compromised)
			if err != nil {
				return err
			}
			text := cli.Sections{cli.Linef("Rotated %s.", cli.Printable(args[0])), state.facts()}
			if state.Compromised != nil {
				text = append(text, cli.Line("The secret is still marked as compromised. Replace its other credentials, or use `conclave inventory dismiss --field`."))
			}
			return cli.Show(c, state, text)
		}),
	}
	c.Flags().BoolVar(&input.Compromised, "compromised", false, "the value has leaked; mark it, and invalidate it without a grace period")
	c.Flags().BoolVar(&input.DryRun, "dry-run", false, "show who is affected, and change nothing")
	return cli.WithYes(c)
}

// awaitRotation waits until the new value is the current one, and a compromised one has ended.
func awaitRotation(c *cobra.Command, path string, compromised bool) (*rotationState, error) {
	cli.Spinner.Start("waiting for the new value")
	limit, _ := c.Flags().GetDuration("timeout")
	for end := time.Now().Add(limit); ; time.Sleep(200 * time.Millisecond) {
		var out struct {
			State rotationState `json:"state"`
		}
		if err := cli.Call(c, "read", "sys/rotation/why/"+cli.TrimSlash(path), nil, &out); err != nil {
			return nil, err
		}
		switch s := &out.State; {
		case s.Canceled != "":
			return nil, fmt.Errorf("the rotation was canceled %s", cli.Printable(s.Canceled))
		case compromised && s.ReturningTo != "": // the leaked password is revoked
			return s, nil
		case s.Failure != "" && s.Step == "grace":
			return nil, fmt.Errorf("the new value is current, but the previous one is not revoked: %s", s.Failure)
		case s.Failure != "" && s.Step != "" && s.Step != "undo":
			return nil, fmt.Errorf("the step %s failed and will be retried: %s; check with `conclave rotation why %s`", s.Step, s.Failure, advice.Quote(cli.Printable(path)))
		case s.Failure != "":
			return nil, fmt.Errorf("the rotation failed: %s; the current value is unchanged", s.Failure)
		case s.Step == "" || s.Step == "grace" && !compromised:
			return s, nil
		case time.Now().After(end):
			return nil, fmt.Errorf("the rotation is still in progress (step %s); check with `conclave rotation why %s`", s.Step, advice.Quote(cli.Printable(path)))
		}
	}
}

func rotationFinish() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "finish PATH", Short: "End the grace period of a rotation now", Args: cli.Positional("PATH"),
		Long: `End the grace period of a rotation now.

Use this if the rotation waits only for programs that no longer run. To list
them, run "conclave rotation why PATH".`,
		Example: "  conclave rotation finish secret/app/db",
		RunE: func(c *cobra.Command, args []string) error {
			path := cli.TrimSlash(args[0])
			if err := cli.Confirm(c, "This retires the previous value of %s, even if programs still use it.", cli.Printable(path)); err != nil {
				return err
			}
			if err := cli.Call(c, "write", "sys/rotation/finish/"+path, nil, nil); err != nil {
				return err
			}
			return cli.Show(c, map[string]bool{"grace_ended": true},
				cli.Linef("Ended the grace period. To check that the previous value is retired, run 'conclave rotation why %s'.", advice.Quote(cli.Printable(path))))
		},
	})
}

func rotationCancel() *cobra.Command {
	var reason string
	c := &cobra.Command{
		Use: "cancel PATH", Short: "Stop a rotation that is in progress", Args: cli.Positional("PATH"),
		Long: `Stop a rotation that is in progress, such as one whose service keeps failing.

The target system is not contacted. If it may already have the new value, that
value stays readable with --stage pending. If the new value is already current,
revoke the previous one in the target system yourself.`,
		Example: "  conclave rotation cancel secret/vendor/mail --reason 'revoked in the vendor console'",
		RunE: func(c *cobra.Command, args []string) error {
			if reason == "" {
				return cli.Usagef("canceling a rotation requires --reason")
			}
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			if _, err := cluster.Rotation().Cancel(c.Context(), cli.TrimSlash(args[0]), reason); err != nil {
				return err
			}
			return cli.Show(c, map[string]bool{"canceled": true}, cli.Linef("Canceled the rotation of %s.", cli.Printable(args[0])))
		},
	}
	c.Flags().StringVar(&reason, "reason", "", "why the rotation is canceled")
	return c
}

func rotationPause(name string, paused bool) *cobra.Command {
	var reason string
	var until cli.Time
	short, done := "Resume automatic rotation of a secret", "Resumed automatic rotation of %s."
	if paused {
		short, done = "Pause automatic rotation of a secret", "Paused automatic rotation of %s. Run `conclave rotation resume` to resume it."
	}
	c := &cobra.Command{
		Use: name + " PATH", Short: short, Args: cli.Positional("PATH"), Example: "  conclave rotation " + name + " secret/app/db",
		RunE: func(c *cobra.Command, args []string) error {
			input := map[string]any{"paused": paused}
			if reason != "" {
				input["reason"] = reason
			}
			if !time.Time(until).IsZero() {
				input["until"] = time.Time(until)
			}
			if err := cli.Call(c, "write", "sys/rotation/pause/"+cli.TrimSlash(args[0]), input, nil); err != nil {
				return err
			}
			return cli.Show(c, map[string]bool{"paused": paused}, cli.Linef(done, cli.Printable(args[0])))
		},
	}
	if paused {
		c.Long = short + ".\n\nA pause is no exception: the secret still becomes overdue in the report."
		c.Example += " --reason 'database migration' --until 7d"
		c.Flags().StringVar(&reason, "reason", "", "why the rotation is paused; shown in the report")
		c.Flags().Var(&until, "until", "when automatic rotation resumes (default: never)")
	}
	return c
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
		Example: "  conclave rotation except secret/app/legacy --reason 'the vendor changes it manually' --until 90d\n  conclave rotation except secret/app/legacy --end",
		RunE: func(c *cobra.Command, args []string) error {
			if end {
				if err := cli.Call(c, "delete", "sys/rotation/exceptions/"+cli.TrimSlash(args[0]), nil, nil); err != nil {
					return err
				}
				return cli.Show(c, map[string]bool{"ended": true}, cli.Linef("Removed the exception for %s. Its rotation policy applies again.", cli.Printable(args[0])))
			}
			if reason == "" || time.Time(until).IsZero() {
				return cli.Usagef("an exception requires --reason and --until")
			}
			var out rotationException
			if err := cli.Call(c, "write", "sys/rotation/exceptions/"+cli.TrimSlash(args[0]), map[string]any{"reason": reason, "expires": time.Time(until)}, &out); err != nil {
				return err
			}
			return cli.Show(c, out, cli.Linef("Requested an exception. Another person must approve it: conclave approval approve --kind rotation %s", advice.Quote(cli.Printable(args[0]))))
		},
	}
	c.Flags().StringVar(&reason, "reason", "", "why the secret cannot be rotated")
	c.Flags().Var(&until, "until", "when the exception expires, in at most one year")
	c.Flags().BoolVar(&end, "end", false, "remove the exception")
	return c
}

// ApproveRotationException reviews and approves another person's request for an exception.
func ApproveRotationException(c *cobra.Command, path string) error {
	var why struct{ State rotationState }
	if err := cli.Call(c, "read", "sys/rotation/why/"+cli.TrimSlash(path), nil, &why); err != nil {
		return err
	}
	e := why.State.Exception
	if e == nil {
		return errors.New("no exception has been requested for this secret")
	}
	if err := cli.Confirm(c, "%s will not be rotated %s.", cli.Printable(path), e); err != nil {
		return err
	}
	if err := cli.Call(c, "write", "sys/rotation/approve/"+cli.TrimSlash(path), map[string]any{"reason": e.Reason, "expires": e.Expires}, e); err != nil {
		return err
	}
	return cli.Show(c, e, cli.Linef("Approved the exception %s.", e))
}
