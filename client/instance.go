package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/metadata"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

const instanceHeader = "conclave-instance"

// Instance is one running program. Rotations wait for each instance, even if several share an
// identity and an address. It is safe for concurrent use.
type Instance struct {
	cluster  *Client
	id, host string

	mu      sync.Mutex   // makes SignOff wait for a report
	caching atomic.Value // []string
}

// Use is the state of a secret in a program.
type Use struct {
	// Version is 0 for an unversioned secret.
	Version uint32
	// Pending means that the program may not have what was read. An earlier confirmation stays.
	Pending bool
}

// NewInstance sends no request. The ID has up to 128 letters, digits and the characters . _ / -,
// and is random if empty. The host defaults to the name of this machine.
func (c *Client) NewInstance(id, host string) *Instance {
	if host == "" {
		host, _ = os.Hostname() // it is only displayed
	}
	return &Instance{cluster: c, id: cmp.Or(id, rand.Text()[:16]), host: host}
}

// ID is what Reader.Instance shows.
func (in *Instance) ID() string { return in.id }

// Context attributes reads and watches to the instance. Use it for all of them: any other read
// lists the caller as a separate reader, which SignOff does not remove.
func (in *Instance) Context(ctx context.Context) context.Context {
	headers, _ := metadata.FromOutgoingContext(ctx)
	headers = metadata.Join(headers)
	headers.Set(instanceHeader, in.id)
	return metadata.NewOutgoingContext(ctx, headers)
}

// Confirm reports all secrets that the program uses, by API path, such as "secret/data/app/db". It
// signs off from all others, and skips paths that are missing or denied. Call it after each change,
// and once a day.
func (in *Instance) Confirm(ctx context.Context, uses map[string]Use) error {
	return in.Report(ctx, Report{Uses: uses})
}

// Report is the state of a running program.
type Report struct {
	// Uses are as in Confirm.
	Uses map[string]Use
	// Program says how the program takes changes. Unread has the paths of the secrets in changed
	// files that it has not opened.
	Program *conclavev1.ProgramReport
	Unread  []string
}

// Report is Confirm with the program's part in a rollout.
func (in *Instance) Report(ctx context.Context, r Report) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	request := &conclavev1.ConfirmInstanceRequest{Host: in.host, Program: r.Program}
	for _, path := range slices.Sorted(maps.Keys(r.Uses)) {
		u := r.Uses[path]
		request.Secrets = append(request.Secrets, &conclavev1.ConfirmInstanceRequest_Secret{Path: path, Version: u.Version, Pending: u.Pending, Unread: slices.Contains(r.Unread, path)})
	}
	response, err := exchange(context.WithValue(ctx, backgroundKey{}, true), in.cluster, "write", "sys/instances/"+in.id, request, new(conclavev1.ConfirmInstanceResponse))
	if err == nil {
		in.caching.Store(response.CachingApps)
	}
	return unlessDenied(err)
}

// CachingApps returns the apps that allow caches, among those of the last confirmed secrets.
func (in *Instance) CachingApps() []string {
	apps, _ := in.caching.Load().([]string)
	return slices.Clone(apps)
}

// SignOff reports that the program has stopped. Close its watches first.
func (in *Instance) SignOff(ctx context.Context) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	_, err := in.cluster.Call(WithWarnings(ctx, nil), "delete", "sys/instances/"+in.id, nil) // it may have confirmed nothing
	return unlessDenied(err)
}

// unlessDenied skips the request of a caller that may do nothing, as under a break-glass order.
// Its reads report the denial.
func unlessDenied(err error) error {
	if errors.Is(err, ErrDenied) {
		return nil
	}
	return err
}
