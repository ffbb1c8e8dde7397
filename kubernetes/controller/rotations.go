package controller

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/outbound"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/rotator"
)

var rotationRetries = backoff.Pauses{First: time.Minute, Max: time.Hour}

// serveRotations takes the rotation steps of some apps, as the resource's service account.
func (w *worker) serveRotations(ctx context.Context, apps []string) {
	for app, stop := range w.rotating {
		if !slices.Contains(apps, app) {
			stop()
			delete(w.rotating, app)
		}
	}
	for _, app := range apps {
		if !w.Rotate || w.rotating[app] != nil {
			continue
		}
		ctx, stop := context.WithCancel(ctx)
		w.rotating[app] = stop
		steps := w.stepsOf(app)
		w.helpers.Go(func() {
			for failures := 1; ctx.Err() == nil; failures++ {
				if err := steps.Serve(ctx); err != nil && !errors.Is(err, client.ErrDenied) { // other apps can read the secret too
					w.log.Warn("failed to take rotation steps", "app", app, "error", err)
				}
				sleep.For(ctx, rotationRetries.Jittered(failures))
			}
		})
	}
}

func (w *worker) stepsOf(app string) agent.Worker {
	return rotator.Worker{Cluster: w.cluster, App: app, Log: w.logf, Shared: &rotator.Shared{Instance: fmt.Sprintf("%.8s", w.Metadata.UID), Dial: w.dial}}
}

// dial connects as a pod in the resource's namespace would, but never to the controller's own pod
// or to a metadata address.
func (w *worker) dial(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil || !strings.HasPrefix(network, "tcp") {
		return nil, errors.New("the sync controller cannot use a socket; run 'conclave rotation serve' beside the database")
	}
	addresses, err := w.resolve(ctx, host)
	for _, ip := range addresses {
		var conn net.Conn
		if conn, err = (outbound.Terms{Loopback: w.allowsLoopback}).Dial(ctx, "tcp", net.JoinHostPort(ip, port)); err == nil {
			return conn, nil
		}
	}
	return nil, err
}

// resolve never looks for a short name in the controller's own namespace.
func (w *worker) resolve(ctx context.Context, host string) ([]string, error) {
	if _, err := netip.ParseAddr(host); err == nil {
		return []string{host}, nil
	}
	lookup := w.lookup
	if lookup == nil {
		lookup = net.DefaultResolver.LookupHost
	}
	if strings.HasSuffix(host, ".") {
		return lookup(ctx, host)
	}
	addresses, err := lookup(ctx, host+"."+w.Metadata.Namespace+".svc")
	if failure, _ := errors.AsType[*net.DNSError](err); failure != nil && failure.IsNotFound && strings.Contains(host, ".") {
		return lookup(ctx, host)
	}
	return addresses, err
}
