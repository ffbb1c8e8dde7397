//go:build linux

package adopt

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// maxQueueTime is how long one run waits for its turn. The agent then starts another.
	maxQueueTime = 10 * time.Minute
	turnRenewal  = 20 * time.Second
)

var (
	errBusy     = errors.New("the restart waits for its turn")
	errWithheld = errors.New("the new files are withheld")
)

// turn is this server's turn to restart its programs.
type turn struct {
	host    *Host
	cluster *client.Client
	// urgent says that the programs may have a dead value.
	granted, urgent bool
	stopRenewal     func()
}

func (t *turn) app() (*client.App, error) {
	if t.cluster == nil {
		config, err := client.ReadContext(t.host.IdentityFile())
		if err != nil {
			return nil, err
		}
		config.Timeout = t.host.Wait
		if t.cluster, err = client.New(config); err != nil {
			return nil, err
		}
	}
	return t.cluster.App(t.host.app()), nil
}

// readSecrets returns those of all files, with the server's identity.
func (t *turn) readSecrets(ctx context.Context) (map[location]*secret, error) {
	if _, err := t.app(); err != nil {
		return nil, err
	}
	h := t.host
	h.Cluster, h.AsServer = t.cluster, true
	return h.readAll(ctx, secretsOf(h.journal.Files...))
}

func (t *turn) take(ctx context.Context) error {
	app, err := t.app()
	if err != nil {
		return err
	}
	r, err := app.TakeTurn(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("cannot get the turn to restart: %w", err)
	case !r.Granted:
		if all, _ := app.Servers(ctx, ""); slices.ContainsFunc(all.GetServers(), (*conclavev1.AppServer).GetHolding) && !slices.ContainsFunc(all.GetServers(), (*conclavev1.AppServer).GetRestarting) {
			return fmt.Errorf("%w: %s", errWithheld, r.Reason)
		}
		return fmt.Errorf("%w: %s", errBusy, r.Reason)
	}
	ctx, cancel := context.WithCancel(ctx)
	var renewal sync.WaitGroup
	renewal.Go(func() {
		for sleep.For(ctx, turnRenewal) {
			_, _ = app.TakeTurn(context.WithoutCancel(ctx)) // a canceled request could arrive after the result
		}
	})
	t.granted, t.urgent, t.stopRenewal = true, r.Urgent, func() { cancel(); renewal.Wait() }
	return nil
}

// end reports the last restart, unless the cluster knows it and no turn was taken since.
func (t *turn) end(ctx context.Context, a *applied) error {
	if t.granted {
		t.stopRenewal()
		t.granted, t.urgent, a.Unreported = false, false, true
	}
	if !a.Unreported || !t.host.journal.ReadOnly {
		return nil
	}
	result := client.TurnOK
	if a.Rejected != nil {
		result = client.TurnFailed
	} else if a.Failure != "" || a.Restarting {
		result = client.TurnAlreadyFailing
	}
	app, err := t.app()
	if err != nil {
		return err
	}
	err = app.EndTurn(ctx, result, fmt.Sprintf("%.200s", a.Failure))
	if a.Unreported = err != nil; a.Unreported {
		return fmt.Errorf("cannot report the restart: %w", err)
	}
	return nil
}

func (t *turn) close() {
	if t.cluster != nil {
		t.cluster.Close()
	}
}
