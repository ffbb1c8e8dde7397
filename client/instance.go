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

	mu sync.Mutex
	// listed are the paths that were confirmed one by one, in a cluster without instances.
	listed map[string]bool
	// unnamed is set if that cluster accepts no instance name from this caller.
	unnamed atomic.Bool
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
	return &Instance{cluster: c, id: cmp.Or(id, rand.Text()[:16]), host: host, listed: map[string]bool{}}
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
	// files that it has not opened. A cluster before 0.6.0 gets neither.
	Program *conclavev1.ProgramReport
	Unread  []string
}

// Report is Confirm with the program's part in a rollout.
func (in *Instance) Report(ctx context.Context, r Report) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.fallBack(ctx, in.sendAll(ctx, r), r.Uses)
}

// ConfirmOnce is Confirm for a caller that will neither repeat it nor sign off. It does nothing in
// a cluster without instances, where such a confirmation would hold rotations for 90 days.
func (in *Instance) ConfirmOnce(ctx context.Context, uses map[string]Use) error {
	if err := in.sendAll(ctx, Report{Uses: uses}); !isUnreachablePath(err) {
		return err
	}
	return nil
}

func (in *Instance) sendAll(ctx context.Context, r Report) error {
	request := &conclavev1.ConfirmInstanceRequest{Host: in.host, Program: r.Program}
	for _, path := range slices.Sorted(maps.Keys(r.Uses)) {
		u := r.Uses[path]
		request.Secrets = append(request.Secrets, &conclavev1.ConfirmInstanceRequest_Secret{Path: path, Version: u.Version, Pending: u.Pending, Unread: slices.Contains(r.Unread, path)})
	}
	response, err := exchange(context.WithValue(ctx, backgroundKey{}, true), in.cluster, "write", "sys/instances/"+in.id, request, new(conclavev1.ConfirmInstanceResponse))
	if err == nil {
		in.caching.Store(response.CachingApps)
	}
	return err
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
	return in.fallBack(ctx, err, nil)
}

// fallBack sends a request for each secret if the result says that the cluster has no instances.
// After the cluster's upgrade, it withdraws those confirmations.
func (in *Instance) fallBack(ctx context.Context, result error, uses map[string]Use) error {
	if result == nil {
		uses = nil
		in.unnamed.Store(false) // the name says that others with this credential may still run
	} else if !isUnreachablePath(result) {
		return result
	}
	for path := range uses {
		in.listed[path] = true
	}
	const concurrent = 8
	for paths := range slices.Chunk(slices.Sorted(maps.Keys(in.listed)), concurrent) {
		var requests sync.WaitGroup
		failures := make([]error, len(paths))
		for i, path := range paths {
			if u, used := uses[path]; !used {
				requests.Go(func() { failures[i] = in.sendOne(ctx, "delete", path, map[string]any{}) })
			} else if !u.Pending {
				requests.Go(func() { failures[i] = in.sendOne(ctx, "write", path, map[string]any{"version": u.Version}) })
			}
		}
		if requests.Wait(); cmp.Or(failures...) != nil {
			return cmp.Or(failures...)
		}
	}
	maps.DeleteFunc(in.listed, func(path string, _ bool) bool {
		_, used := uses[path]
		return !used
	})
	return nil
}

// sendOne returns an error only if a retry can succeed.
func (in *Instance) sendOne(ctx context.Context, verb, path string, input map[string]any) error {
	named := !in.unnamed.Load()
	if named {
		input["instance"] = in.id
	}
	_, err := in.cluster.Call(ctx, verb, "sys/readers/"+path, input)
	if named && errors.Is(err, ErrInvalid) { // tokens and certificates cannot have a name
		delete(input, "instance")
		if _, err = in.cluster.Call(ctx, verb, "sys/readers/"+path, input); err == nil {
			in.unnamed.Store(true)
		}
	}
	if isUnreachablePath(err) || errors.Is(err, ErrInvalid) {
		return nil
	}
	return err
}

// isUnreachablePath includes a denial, which is how most callers learn that a route does not exist.
func isUnreachablePath(err error) bool {
	return errors.Is(err, ErrDenied) || errors.Is(err, ErrNotFound) || errors.Is(err, ErrUnimplemented)
}
