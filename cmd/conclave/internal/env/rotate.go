package env

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/rotator"
	"github.com/conclave-secrets/conclave/rotator/script"
)

const (
	// watchTime exceeds the two minutes for which a lost worker keeps its claim.
	watchTime = 5 * time.Minute
	// cancelTime is how long --cancel waits for a worker.
	cancelTime = 45 * time.Second
)

var rotationActions = []action{
	{"cancel", "abandon the rotation in progress, and keep a value that works", "Canceled the rotation"},
	{flag: "finish", help: "revoke the old value without waiting for programs"},
	{"revoked", "state that the issuer rejects the old values that lack a proof", "Recorded your statement on the earlier values"},
}

// rotation is one run of "env rotate".
type rotation struct {
	schedule
	scripts string
	worker  rotator.Worker
}

func rotateCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "rotate NAME", Short: "Rotate a credential at its issuer now", Args: cli.Positional("NAME"),
		Long: `Rotate a credential at its issuer now, as "conclave env schedule" has saved it.
You must be an admin of the environment. Repeat the command to retry a failed step.

The exit code is 3 if the issuer may still accept an old value, as while the
rotation waits for a program.`,
		Example: `  conclave env rotate -e prod DATABASE_URL
  conclave env rotate -e prod DATABASE_URL --compromised
  conclave env rotate -e prod DATABASE_URL --here`,
	}
	x, f := new(rotation), c.Flags()
	x.in = new(conclavev1.WriteScheduleRequest)
	f.Bool("dry-run", false, "show the preview without changing anything")
	f.BoolVar(&x.in.Compromised, "compromised", false, "mark the value as leaked, and allow no grace period")
	f.BoolVar(&x.in.Here, "here", false, "take the steps in this command")
	f.StringVar(&x.scripts, "scripts", "", "`directory` of the script, for --here")
	addActions(c, rotationActions, []string{"dry-run", "compromised"})
	return writingTarget(cli.WithYes(c), func(t *target, args []string) error {
		if err := x.parse(t, args); err != nil {
			return err
		}
		switch a := chosenAction(c, rotationActions); a.flag {
		case "":
			return x.start()
		case "finish":
			return x.finish()
		case "cancel":
			return x.cancel(a)
		case "revoked":
			if err := cli.Confirm(c, "Reports will rely on your answer. Does the issuer reject all earlier values of %s, everywhere?", x.name); err != nil {
				return err
			}
			fallthrough
		default:
			return x.control(a)
		}
	})
}

// preview also finds the script for --here, before anything changes.
func (x *rotation) preview() (*conclavev1.ScheduleStatus, error) {
	s, err := x.write(x.path(), true)
	if err != nil {
		return nil, err
	}
	if with := s.Schedule.Rotator; !x.in.Here || with == rotator.Database || with == rotator.Overlap {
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
	if confirmed, err := x.confirm(s, "Rotate now?"); !confirmed {
		return err
	}
	if s, err = x.write(x.path(), false); err != nil {
		return err
	}
	if client.RotationOutcome(s.State) == "waiting" {
		text := x.name + " was not rotated again, because its last rotation still waits for programs.\n" +
			"To revoke the old value now, run: " + x.finishCommand(s)
		return cmp.Or[error](cli.ShowMessage(x.c, s, cli.Sections{cli.Line(text), scheduleFacts(s)}), cli.WorkRemains)
	}
	return x.watch(s, false)
}

// takeOver makes this command the worker of the rotation in progress, if --here asks for that.
func (x *rotation) takeOver() (*conclavev1.ScheduleStatus, error) {
	s, err := x.status(x.c.Context())
	if err != nil || !x.in.Here || s.State.Step == "" {
		return s, err
	}
	if _, err = x.preview(); err != nil {
		return nil, err
	}
	return x.write(x.path(), false)
}

func (x *rotation) finish() error {
	s, err := x.status(x.c.Context())
	if err == nil && s.State.Step == "grace" {
		s, err = x.takeOver()
	}
	if err != nil {
		return err
	}
	if err := x.request("finish"); err != nil {
		return err
	}
	return x.watch(s, true)
}

func (x *rotation) cancel(a action) error {
	first, err := x.status(x.c.Context())
	if err == nil && first.State.Step != "grace" {
		first, err = x.takeOver()
	}
	if err != nil {
		return err
	}
	if err := x.request("cancel"); err != nil {
		return err
	}
	s, err := x.follow(first, cancelTime, func(s *conclavev1.ScheduleStatus) bool {
		return client.RotationOutcome(s.State) != "running"
	})
	if err != nil {
		return err
	}
	text, exit := "", error(cli.WorkRemains)
	switch outcome := client.RotationOutcome(s.State); {
	case outcome == "canceled":
		text, exit = fmt.Sprintf("%s of %s.", a.done, x.name), nil
	case outcome == "waiting":
		text = fmt.Sprintf("%s has its previous value again, as version %d. The canceled value is revoked when no program has it.", x.name, s.Version)
	case s.Version > first.Version:
		text, exit = "It was too late to cancel: the issuer accepts only the new value of "+x.name+", so programs get that.", cli.ExitCode(cli.ExitFailed)
	default:
		text = "The cancellation is not complete, because no worker has settled which value works. It is retried.\n" +
			"To settle it from this command, add --here. To give up, repeat --cancel after a failure."
	}
	return cmp.Or(cli.ShowMessage(x.c, new(conclavev1.Nothing), cli.Sections{cli.Line(text), cli.Facts{{"Failure", s.State.Failure}}}), exit)
}

// follow returns the status that is final, or the last one within a time. With --here, it takes the
// steps meanwhile.
func (x *rotation) follow(first *conclavev1.ScheduleStatus, limit time.Duration, isFinal func(*conclavev1.ScheduleStatus) bool) (*conclavev1.ScheduleStatus, error) {
	ctx, cancel := context.WithTimeout(x.c.Context(), limit)
	served := make(chan error, 1)
	if w := &x.worker; x.in.Here {
		w.Cluster, w.App, w.Secret, w.Log = x.cluster, x.app(), first.State.Path, func(string, ...any) {}
		go func() { served <- w.Serve(ctx); close(served) }()
		defer func() { <-served }()
	}
	defer cancel()
	last := first
	for sleep.For(ctx, time.Second/4) {
		s, err := x.status(ctx)
		switch {
		case ctx.Err() != nil:
		case err == nil && isFinal(s):
			return s, nil
		case err == nil && len(served) == 0:
			last = s
		default:
			if len(served) > 0 {
				err = cmp.Or(<-served, err)
			}
			return nil, fmt.Errorf("the result is unknown; see `%s`: %w", x.command("inspect"), cmp.Or(err, errors.New("the command has stopped taking steps")))
		}
	}
	return last, nil
}

// watch returns when the rotation has ended or failed, or waits for something that takes long.
func (x *rotation) watch(first *conclavev1.ScheduleStatus, finishing bool) error {
	began, said := time.Now(), map[string]bool{}
	sayOnce := func(applies bool, text string) {
		if applies && !said[text] {
			said[text] = true
			x.c.PrintErrln(cli.Printable(text))
		}
	}
	isFinishing := func(s *conclavev1.ScheduleStatus) bool { return finishing && s.RotationId == first.RotationId } // not its way back
	s, err := x.follow(first, watchTime, func(s *conclavev1.ScheduleStatus) bool {
		sayOnce(s.State.ReturningTo != nil && s.State.Step != "", x.wayBackProgress(s))
		isSlow := s.State.Step == "create" && time.Since(began) > 10*time.Second
		sayOnce(isSlow && !x.in.Here && s.Schedule.Worker != "", "Waiting for a program of "+s.Schedule.Worker+" that can rotate with "+s.Schedule.Rotator+".")
		switch client.RotationOutcome(s.State) {
		case "running":
			return false
		case "waiting":
			sayOnce(s.State.GetRollingOut(), fmt.Sprintf("Version %d works at each address. Waiting for the programs to take it.", s.Version))
			return !isFinishing(s) && !s.State.GetRollingOut()
		}
		return true
	})
	if err != nil {
		return err
	}
	switch outcome, state := client.RotationOutcome(s.State), s.State; {
	case outcome == "failed" && state.ReturningTo != nil:
		return x.wayBackFailure(s)
	case outcome == "failed" && state.Step == "":
		return fmt.Errorf("the rotation has failed: %s. Repeat the command to retry", cli.Printable(state.Failure))
	case outcome == "failed":
		return fmt.Errorf("the rotation has failed: %s. The step is retried; repeat the command to retry it now, or give up with --cancel", cli.Printable(state.Failure))
	case outcome == "canceled" && finishing:
		return cli.ShowMessage(x.c, s, cli.Sections{cli.Line("The rotation is canceled, and " + x.name + " keeps its previous value."), scheduleFacts(s)})
	case outcome == "canceled":
		return fmt.Errorf("the rotation was canceled %s", cli.Printable(state.Canceled))
	case outcome == "running", outcome == "waiting" && isFinishing(s):
		return fmt.Errorf("the rotation is still in progress; watch it with `%s`, and add --here if no worker runs", x.command("rotate"))
	case s.Version == first.Version && first.State.Step != "grace":
		return fmt.Errorf("the schedule was stopped or changed before %s got a new value", x.name)
	}
	text, exit := x.remainder(s), error(cli.WorkRemains)
	if text == "" {
		text, exit = x.result(s, finishing), nil
	}
	return cmp.Or(cli.ShowMessage(x.c, s, cli.Sections{cli.Line(text + endsOn(s)), scheduleFacts(s)}), exit)
}

func (x *rotation) finishCommand(s *conclavev1.ScheduleStatus) string {
	command := x.command("rotate") + " --finish"
	if x.in.Here || s.Schedule.Worker == "" && s.Schedule.Rotator != "random" {
		command += strings.TrimSuffix(" --here --scripts "+x.scripts, " --scripts ")
	}
	return command
}

// remainder says why the issuer may still accept an old value, or returns "".
func (x *rotation) remainder(s *conclavev1.ScheduleStatus) string {
	switch proof := s.State.Proof; {
	case s.Schedule.Rotator == "random": // it has no issuer
	case s.State.ReturningTo != nil:
		return x.wayBackResult(s)
	case s.State.Step != "" && s.Schedule.Worker == "":
		return "The new value works. The old one stays valid until you run: " + x.finishCommand(s)
	case s.State.Step != "" && s.State.FormerUntil == nil:
		return "The new value works. The old one stays valid until nothing has it.\nTo revoke it now, which locks out what still has it, run: " + x.finishCommand(s)
	case s.State.Step != "":
		return "The new value works. The old one is revoked at " + cli.FormatTime(s.State.FormerUntil.AsTime()) +
			", or earlier if all its readers are known and confirm the new one.\nTo revoke it now, run: " + x.finishCommand(s)
	case proof.GetVersion()+1 != s.Version:
		return x.name + " has a new value, but there is no proof that the old one is rejected."
	case slices.Contains(s.State.Notes, "compromised"):
		return x.name + " has a new value, but a leaked one may still work; see `" + x.command("inspect") + "`."
	}
	return ""
}

// result describes a rotation without a remainder.
func (x *rotation) result(s *conclavev1.ScheduleStatus, finishing bool) string {
	switch {
	case s.Schedule.Rotator == "random" && finishing:
		return "The grace period of " + x.name + " has ended."
	case s.Schedule.Rotator == "random":
		return x.name + " has a new value. Programs get it when they restart."
	}
	return cli.Printable(cmp.Or(s.State.Proof.Host, s.State.Proof.Worker)) + ": the new value works, and the old one is rejected."
}
