package env

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/rotator"
	"github.com/conclave-secrets/conclave/rotator/script"
)

// watchTime exceeds the two minutes for which a lost worker keeps its claim.
const watchTime = 5 * time.Minute

var scheduleActions = []struct{ flag, help, done string }{
	{"stop", "end the schedule; the variable stays a reference", "Stopped the schedule"},
	{"pause", "start no scheduled rotations", "Paused the schedule"},
	{"resume", "undo --pause", "Resumed the schedule"},
	{"cancel", "abandon the rotation in progress", "Canceled the rotation"},
	{"finish", "revoke the old value without waiting for programs", ""},
}

// rotation is one run of "env rotate".
type rotation struct {
	*target
	in            *conclavev1.WriteScheduleRequest
	name, scripts string
	worker        rotator.Worker
}

func rotateCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "rotate NAME [ARGUMENT=VALUE...]", Short: "Rotate a credential at its issuer, now and on a schedule", Args: cli.Positional("NAME", "[ARGUMENT=VALUE...]"),
		Long: `Rotate a credential at its issuer, now and on a schedule. You must be an admin
of the environment. The variable becomes a reference to a secret of its own.

A PostgreSQL, MySQL or MariaDB account changes its own password, from the
service's "conclave run" or agent. Scripts run in "conclave rotation serve".
Arguments go to the rotator, and must not be secret.

The settings are saved. Repeat the command to rotate again, to change a setting,
or to retry a failed step.`,
		Example: `  conclave env rotate -e prod DATABASE_URL --every 30d --at '0 3 * * SUN'
  conclave env rotate -e prod SESSION_KEY --with random --previous OLD_KEY
  conclave env rotate GIT_TOKEN --with gitea-token --on web/rotator user=bot`,
	}
	var every cli.Duration
	in, f := new(conclavev1.WriteScheduleRequest), c.Flags()
	x := &rotation{in: in}
	f.Var(&every, "every", "rotate again at this age, such as 30d")
	f.StringVar(&in.At, "at", "", "`cron` schedule for starting later rotations")
	f.StringVar(&in.Rotator, "with", "", "`rotator`: database, random or the name of a script")
	f.StringVar(&in.Worker, "on", "", "`TEAM/SERVICE` whose programs take the steps")
	f.StringVar(&in.Identity, "identity", "", "`ID` of the identity of those programs")
	f.StringVar(&in.IdVariable, "id", "", "`variable` with the credential's ID, which changes too")
	f.StringVar(&in.PreviousVariable, "previous", "", "`variable` that gets the previous random value")
	f.BoolVar(&in.Compromised, "compromised", false, "mark the value as leaked, and allow no grace period")
	f.BoolVar(&in.Here, "here", false, "take the steps in this command")
	f.StringVar(&x.scripts, "scripts", "", "`directory` of the script, for --here")
	f.Bool("dry-run", false, "show the preview without changing anything")
	others := strings.Fields("every at with on identity id previous compromised dry-run")
	for _, a := range scheduleActions {
		f.Bool(a.flag, false, a.help)
		for _, other := range others {
			c.MarkFlagsMutuallyExclusive(a.flag, other)
		}
		others = append(others, a.flag)
	}
	return writingTarget(cli.WithYes(c), func(t *target, args []string) error {
		x.target, x.name, in.EverySeconds, in.Arguments = t, args[0], every.Seconds(), map[string]string{}
		for i, arg := range args {
			name, text, isArgument := strings.Cut(arg, "=")
			if name == "" || strings.Contains(name, "/") || isArgument != (i > 0) { // a value must not reach the audit log in a path
				return cli.Usagef("specify the name of one variable, and then any arguments as NAME=VALUE")
			} else if isArgument {
				in.Arguments[name] = text
			}
		}
		if f.Changed("every") && in.EverySeconds == 0 {
			return cli.Usagef("--every must be at least 15m; to end a schedule, use --stop")
		}
		t.announce()
		for _, a := range scheduleActions {
			if chosen, _ := f.GetBool(a.flag); chosen {
				return x.control(a.flag, a.done)
			}
		}
		return x.start()
	})
}

func (x *rotation) app() string  { return x.Service + "/" + x.Environment }
func (x *rotation) path() string { return "sys/apps/" + x.app() + "/rotations/" + x.name }

func (x *rotation) command() string {
	return cli.CommandLine(x.c, "env rotate --app "+x.Service+" --env "+x.Environment+" "+x.name)
}

func (x *rotation) write(dry bool) (*conclavev1.ScheduleStatus, error) {
	x.in.DryRun = dry
	return cli.CallRoute(x.c, "write", x.path(), x.in, new(conclavev1.ScheduleStatus))
}

// preview also finds the script for --here, before anything changes.
func (x *rotation) preview() (*conclavev1.ScheduleStatus, error) {
	s, err := x.write(true)
	if err != nil {
		return nil, err
	}
	if x.in.Basis = s.Basis; !x.in.Here || s.Schedule.Rotator == rotator.Database {
		return s, nil
	} else if x.scripts == "" {
		return nil, cli.Usagef("--here needs the directory of the script %s; add --scripts DIRECTORY", s.Schedule.Rotator)
	}
	if x.worker.ScriptNames, x.worker.Scripts, err = script.Directory(x.scripts, x.c.ErrOrStderr()); err == nil {
		_, err = x.worker.Scripts(s.Schedule.Rotator)
	}
	return s, err
}

func (x *rotation) start() error {
	s, err := x.preview()
	if err != nil {
		return err
	}
	var text string
	for _, line := range s.Preview {
		text += cli.Printable(line) + "\n"
	}
	if x.dryRun() {
		return cli.ShowMessage(x.c, s, cli.Line(text+"Dry run: nothing was changed."))
	}
	x.c.PrintErr(text)
	if err := ask(x.c, "Rotate now, and "+period(s.Schedule)+"?"); err != nil {
		return err
	}
	if s, err = x.write(false); err != nil {
		return err
	}
	return x.watch(s, false)
}

func (x *rotation) control(action, done string) error {
	s, err := x.cluster.App(x.app()).Schedule(x.c.Context(), x.name)
	if err == nil && action == "finish" && x.in.Here && s.State.Step == "grace" {
		if s, err = x.preview(); err == nil && s.State.Step == "grace" {
			s, err = x.write(false)
		}
	}
	if err == nil && action == "stop" {
		err = cli.Call(x.c, "delete", x.path(), new(conclavev1.Nothing), new(conclavev1.Nothing))
	} else if err == nil {
		err = cli.Call(x.c, "write", x.path()+"/control", &conclavev1.ControlScheduleRequest{Action: action}, new(conclavev1.Nothing))
	}
	if err != nil {
		return err
	} else if action == "finish" {
		return x.watch(s, true)
	}
	return cli.ShowMessage(x.c, new(conclavev1.Nothing), cli.Linef("%s of %s.", done, x.name))
}

// watch returns when the rotation has ended or failed, or waits for programs.
func (x *rotation) watch(first *conclavev1.ScheduleStatus, finishing bool) error {
	ctx, cancel := context.WithTimeout(x.c.Context(), watchTime)
	served := make(chan error, 1)
	if w := &x.worker; x.in.Here {
		w.Cluster, w.App, w.Secret, w.Log = x.cluster, x.app(), first.State.Path, func(string, ...any) {}
		go func() { served <- w.Serve(ctx); close(served) }()
		defer func() { <-served }()
	}
	defer cancel()
	slow := time.After(10 * time.Second)
	for undoing := 0; sleep.For(ctx, time.Second/4); {
		s, err := x.cluster.App(x.app()).Schedule(ctx, x.name)
		if len(served) > 0 {
			err = cmp.Or(<-served, err)
		}
		select {
		case <-slow:
			if s.GetState().GetStep() == "create" && !x.in.Here && s.Schedule.Worker != "" {
				x.c.PrintErrln(cli.Printable("Waiting for a worker of " + s.Schedule.Worker + " that has the rotator " + s.Schedule.Rotator + "."))
			}
		default:
		}
		switch state := s.GetState(); {
		case ctx.Err() != nil:
		case err != nil:
			return fmt.Errorf("the result is unknown; see `conclave env inspect`: %w", err)
		case state.Step == "undo" && undoing < 40: // it has the failure of the step before it
			undoing++
		case state.Failure != "":
			return fmt.Errorf("the rotation has failed: %s. Repeat the command to retry, or give up with --cancel or --stop", cli.Printable(state.Failure))
		case state.Canceled != "":
			return fmt.Errorf("the rotation was canceled %s", cli.Printable(state.Canceled))
		case state.Step == "" && s.Version == first.Version && first.State.Step != "grace":
			return fmt.Errorf("the schedule was stopped before %s got a new value", x.name)
		case state.Step == "", state.Step == "grace" && !finishing && !slices.Contains(state.Notes, "compromised") && state.FormerUntil.GetSeconds() > state.Rotated.GetSeconds()+1:
			return cli.ShowMessage(x.c, s, cli.Sections{cli.Line(x.outcome(s)), scheduleFacts(s)})
		}
	}
	return fmt.Errorf("the rotation is still in progress; watch it with `%s`, and add --here if no worker runs", x.command())
}

func (x *rotation) outcome(s *conclavev1.ScheduleStatus) string {
	switch proof := s.State.Proof; {
	case s.Schedule.Rotator == "random":
		return x.name + " has a new value. Programs get it when they restart."
	case s.State.Step != "" && s.Schedule.Worker == "":
		return "The new value works. The old one stays valid until you run: " + x.command() +
			strings.TrimSuffix(" --finish --here --scripts "+x.scripts, " --scripts ")
	case s.State.Step != "":
		return "The new value works. The old one is revoked at " + cli.FormatTime(s.State.FormerUntil.AsTime()) +
			", or earlier if all its readers are known and have the new one.\nTo revoke it now, run: " + x.command() + " --finish"
	case proof.GetVersion()+1 == s.Version:
		return cli.Printable(cmp.Or(proof.Host, proof.Worker)) + ": the new value works, and the old one is rejected."
	}
	return x.name + " has a new value, but there is no proof that the old one is rejected."
}

func period(s *conclavev1.RotationSchedule) string {
	if s.Worker == "" && s.Rotator != "random" {
		return "later only with --here"
	} else if s.EverySeconds == 0 {
		return "later on request"
	}
	return "every " + span.String(time.Duration(s.EverySeconds)*time.Second)
}

func scheduleFacts(s *conclavev1.ScheduleStatus) cli.Facts {
	if s == nil {
		return nil
	}
	state, how, next, proof := s.State, "stopped", "", "none"
	if state.Rotator != nil {
		how = strings.TrimSuffix(s.Schedule.Rotator+" on "+s.Schedule.Worker, " on ") + ", " + period(s.Schedule)
	} else if state.Policy != "" {
		how = "by the policy " + state.Policy
	}
	if state.Planned != nil {
		next = cli.FormatTime(state.Planned.AsTime())
	} else if slices.Contains(state.Notes, "paused") {
		next = cmp.Or(state.Obstacle, "paused")
	}
	if p := state.Proof; p != nil {
		proof = fmt.Sprintf("version %d was rejected at %s, as seen by %s on %s", p.Version, cli.FormatTime(p.Time.AsTime()), p.Worker, cmp.Or(p.Host, p.Address))
	}
	facts := cli.Facts{{"Rotation", how}, {"Next rotation", next}, {"Last proof", proof}, {"Step", state.Step}, {"Failure", state.Failure}, {"Canceled", state.Canceled}}
	for _, reader := range state.WaitingFor {
		facts = append(facts, [2]string{"Waiting for", reader})
	}
	return facts
}
