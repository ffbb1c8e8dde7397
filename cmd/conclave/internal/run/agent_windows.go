package run

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	"golang.org/x/sys/windows/svc"
	"golang.org/x/sys/windows/svc/eventlog"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// eventSource names the agent in the Application log.
const eventSource = "conclave-agent"

// untilStopped runs the agent as a service if the service control manager has started this process.
func untilStopped(c *cobra.Command, run func(context.Context, logger) error) error {
	isService, err := svc.IsWindowsService()
	if err != nil || !isService {
		return inConsole(c, run)
	}
	events, err := eventlog.Open(eventSource)
	if err != nil {
		return fmt.Errorf("failed to open the event log: %w", err)
	}
	defer events.Close()
	s := &service{run: run, events: events}
	if err := svc.Run(eventSource, s); err != nil { // a service with its own process can have any name
		return err
	}
	return s.err
}

type service struct {
	run    func(context.Context, logger) error
	events *eventlog.Log
	err    error
}

// stopHint is how many milliseconds signing off and revoking the leases can take.
const stopHint = 20_000

// Execute implements svc.Handler. The service is running before the files exist, because Windows
// gives up on one that waits for an unreachable cluster.
func (s *service) Execute(_ []string, requests <-chan svc.ChangeRequest, status chan<- svc.Status) (ownCode bool, code uint32) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	done := make(chan error, 1)
	go func() {
		done <- s.run(ctx, func(format string, args ...any) {
			_ = s.events.Info(1, cli.Printable(fmt.Sprintf(format, args...))) // there is no other place to report to
		})
	}()
	status <- svc.Status{State: svc.Running, Accepts: svc.AcceptStop | svc.AcceptShutdown}
	for {
		select {
		case s.err = <-done:
			if s.err == nil {
				return false, 0
			}
			_ = s.events.Error(2, s.err.Error())
			return true, cli.ExitFailed
		case request := <-requests:
			switch request.Cmd {
			case svc.Interrogate:
				status <- request.CurrentStatus
			case svc.Stop, svc.Shutdown:
				status <- svc.Status{State: svc.StopPending, WaitHint: stopHint}
				cancel()
			}
		}
	}
}
