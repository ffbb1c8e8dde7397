package webhook

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// ErrSuspended means that no request was sent because a break-glass order suspended the webhook.
var ErrSuspended = fault.New(fault.Unavailable, "a break-glass order suspended the webhook; check its URL, then run 'conclave webhook resume'")

// Info is what other domains can know about a webhook. It contains nothing secret.
type Info struct {
	Name, ID string
	// Host is the scheme, host and port of the URL.
	Host string
	// Binding changes whenever requests could reach another receiver.
	Binding string
	Events  []string
	// Author is nil if a version before 0.3.0 wrote the webhook last.
	Author *peerv1.Author
	// SuspendedBy has the IDs of the orders that suspended the webhook.
	SuspendedBy []string
}

// Subscribes reports whether the webhook receives an event.
func (i *Info) Subscribes(event string) bool { return subscribes(i.Events, event) }

// SeesFindings reports whether the caller has sudo on findings. Only such a caller may learn which
// findings are live, and so only their webhooks receive those events.
func SeesFindings(ctx context.Context, now time.Time) bool {
	return access.CallerOf(ctx).May(policy.Sudo, access.CalledBy(ctx).From+"sys/findings", now)
}

func hostOf(address string) string {
	u, err := url.Parse(address)
	if err != nil {
		return ""
	}
	return u.Scheme + "://" + u.Host
}

// Lookup returns a webhook in the namespace of tx.
func Lookup(tx *state.Tx, name string) (*Info, error) {
	r, err := read(tx, name)
	if err != nil {
		return nil, err
	}
	w := r.Webhook
	binding := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", r.Id, w.Url, w.Ca))
	return &Info{name, r.Id, hostOf(w.Url), hex.EncodeToString(binding[:]), w.Events, r.Author, r.SuspendedBy}, nil
}

// All returns the webhooks in the namespace of tx, sorted by name.
func All(tx *state.Tx) (all []*Info, err error) {
	for path := range tx.View.Scan(prefix, "") {
		info, err := Lookup(tx, strings.TrimPrefix(path, prefix))
		if err != nil {
			return nil, err
		}
		all = append(all, info)
	}
	return all, nil
}

// Suspend stops all requests to a webhook on behalf of an order. Its events stay pending. Suspend
// does nothing if the webhook does not exist.
func Suspend(tx *state.Tx, name, order string) error {
	r, err := load(tx, name)
	if err != nil || r.Webhook == nil || slices.Contains(r.SuspendedBy, order) {
		return err
	}
	r.SuspendedBy = append(r.SuspendedBy, order)
	return state.Write(tx, prefix+name, r, 0)
}

// Resume lifts the suspension by one order. Suspensions by other orders still apply.
func Resume(tx *state.Tx, name, order string) error {
	r, err := load(tx, name)
	if err != nil || !slices.Contains(r.SuspendedBy, order) {
		return err
	}
	r.SuspendedBy = slices.DeleteFunc(r.SuspendedBy, func(id string) bool { return id == order })
	return state.Write(tx, prefix+name, r, 0)
}
