package client

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// Wanted selects a secret for a Subscription.
type Wanted struct {
	// Path includes the mount, as in secret/app/db or database/static-creds/app.
	Path string
	// APIPath takes data/, metadata/ or subkeys/ after a versioned mount as the endpoint, and not
	// as part of the secret's name.
	APIPath bool
	// Only and Except select the variables whose targets are followed. An empty Only selects all.
	Only, Except []string
}

// Update is the new state of a wanted secret or of a target. It has one of Secret, Data, NotPushed
// and Err.
type Update struct {
	// Path and APIPath are as wanted. A target has ReferenceTarget.String and false.
	Path    string
	APIPath bool
	// Mount, MountType and ReadPath are like "secret", "kv" and "secret/data/app/db". The type of
	// an unversioned mount is "kv-v1". With Err, they can be empty.
	Mount, MountType, ReadPath string
	// Secret is the current version of a versioned secret. Its references are not resolved.
	Secret *Secret
	// Data is the JSON of an unversioned secret, or of the credentials of a static role.
	Data []byte
	// NotPushed means that nothing was read, and that the program must request ReadPath itself.
	// That applies to dynamic credentials, for example.
	NotPushed bool
	// Err is why the secret cannot be read now. Another update follows when it can.
	Err error
}

// Subscription follows a set of secrets, and the targets of their references, over one stream. It
// reconnects automatically with the client's current identity, and then delivers what has changed.
// It can skip versions that were quickly replaced, and repeat a value. It is safe for concurrent
// use.
type Subscription struct {
	client  *Client
	cancel  context.CancelFunc
	workers sync.WaitGroup
	updates chan []Update
	next    atomic.Pointer[map[secretKey]*Wanted]
	changed chan struct{}
	setting sync.Mutex // orders the calls of Want
	rollout atomic.Pointer[conclavev1.RolloutNotice]
	// noticed has a value if rollout has changed.
	noticed chan struct{}

	// Only run uses the rest.
	wanted map[secretKey]*Wanted
	known  map[secretKey]knownSecret
	unsent []Update
}

type secretKey struct {
	path    string
	apiPath bool
}

func (u *Update) key() secretKey { return secretKey{u.Path, u.APIPath} }

// knownSecret is the last update of a secret, with what resumes it.
type knownSecret struct {
	update  Update
	tag     []byte
	targets []string
	// failure is the last error of the whole stream that was reported in place of update.
	failure Reason
}

// Subscribe returns an empty subscription, which lasts until ctx ends or it or the client is
// closed.
//
//	s := c.Subscribe(ctx)
//	defer s.Close()
//	s.Want(client.Wanted{Path: "secret/app/db"})
//	for updates := range s.Updates() { ... }
func (c *Client) Subscribe(ctx context.Context) *Subscription {
	s := &Subscription{
		client: c, updates: make(chan []Update), changed: make(chan struct{}, 1), noticed: make(chan struct{}, 1),
		known: map[secretKey]knownSecret{},
	}
	s.next.Store(new(map[secretKey]*Wanted))
	ctx, s.cancel = context.WithCancel(ctx)
	s.workers.Go(func() {
		defer close(s.updates)
		defer context.AfterFunc(c.nodes.ctx, s.cancel)()
		s.run(ctx)
	})
	return s
}

// Want replaces the set of secrets, and does not block. Each new or altered entry gets an update,
// and the others are not read again. Of entries with the same Path and APIPath, the last applies.
func (s *Subscription) Want(wanted ...Wanted) {
	s.setting.Lock()
	defer s.setting.Unlock()
	last, next := *s.next.Load(), map[secretKey]*Wanted{}
	for _, w := range wanted {
		key := secretKey{w.Path, w.APIPath}
		w.Only, w.Except = slices.Sorted(slices.Values(w.Only)), slices.Sorted(slices.Values(w.Except))
		// An entry that was dropped in between has a new address, even if run has missed that.
		if next[key] = last[key]; last[key] == nil || !slices.Equal(w.Only, last[key].Only) || !slices.Equal(w.Except, last[key].Except) {
			next[key] = &w
		}
	}
	s.next.Store(&next)
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// Updates delivers a secret together with its new targets. An
// error of the whole stream is reported for every secret, an outage only after Config.Timeout. The
// channel is closed when the subscription ends.
func (s *Subscription) Updates() <-chan []Update { return s.updates }

// Rollout returns the cluster's last notice about the app's rollout, which is at least as new as
// the received updates. It is nil unless the subscription has the context of an Instance, and
// the caller is a program of an app.
func (s *Subscription) Rollout() *conclavev1.RolloutNotice { return s.rollout.Load() }

// RolloutChanged receives after the notice has changed. Updates can be waiting too.
func (s *Subscription) RolloutChanged() <-chan struct{} { return s.noticed }

func (s *Subscription) takeNotice(notice *conclavev1.RolloutNotice) {
	if !proto.Equal(s.rollout.Swap(notice), notice) {
		select {
		case s.noticed <- struct{}{}:
		default:
		}
	}
}

// Close ends the subscription.
func (s *Subscription) Close() {
	s.cancel()
	s.workers.Wait()
}

// adopt takes the last set of Want, and reports whether it differs.
func (s *Subscription) adopt() bool {
	last := s.wanted
	s.wanted = *s.next.Load()
	for key, w := range s.wanted {
		switch k := s.known[key]; {
		case last[key] == w:
		case k.update.Path == "" || k.failure != "":
			delete(s.known, key)
		default:
			k.targets = s.targetsOf(&k.update)
			s.take(k)
		}
	}
	s.prune()
	return !maps.Equal(last, s.wanted)
}

func (s *Subscription) targetsOf(u *Update) []string {
	w := s.wanted[u.key()]
	if w == nil || u.Secret == nil {
		return nil
	}
	return reference.Followed(u.Secret.Path, u.Secret.references, w.Only, w.Except)
}

// prune makes known have exactly the wanted secrets and their targets.
func (s *Subscription) prune() {
	needed := make(map[secretKey]knownSecret, len(s.known))
	for key := range s.wanted {
		needed[key] = s.known[key]
		for _, path := range s.known[key].targets {
			needed[secretKey{path: path}] = s.known[secretKey{path: path}]
		}
	}
	s.known = needed
	s.unsent = slices.DeleteFunc(s.unsent, func(u Update) bool {
		_, ok := needed[u.key()]
		return !ok
	})
}

func (s *Subscription) take(k knownSecret) {
	s.known[k.update.key()] = k
	s.queue(k.update)
}

// queue replaces an update that the program has not received yet.
func (s *Subscription) queue(u Update) {
	for i := range s.unsent {
		if s.unsent[i].key() == u.key() {
			s.unsent[i] = u
			return
		}
	}
	s.unsent = append(s.unsent, u)
}

// apply takes a complete response. The node has confirmed the secrets that it does not mention.
func (s *Subscription) apply(updates []*conclavev1.SecretUpdate) {
	for _, in := range updates {
		u := Update{Path: in.Path, APIPath: in.ApiPath, Mount: in.Mount, MountType: in.MountType, ReadPath: in.ReadPath, Data: in.Data, NotPushed: in.NotPushed}
		if in.Secret != nil {
			u.Secret = s.client.KV(in.Mount).newSecret(strings.TrimPrefix(in.ReadPath, in.Mount+"/data/"), in.Secret)
		}
		if in.Error != nil {
			e := fromAPI(in.Error)
			if e.RetryAfter > 0 && e.RetryAfter < s.client.nodes.config.timeout() {
				continue // like a request, it waits for a rate limit; the node tries again
			}
			u.Err = e
		}
		if k := s.known[u.key()]; k.failure != "" || !u.repeats(&k.update) {
			s.take(knownSecret{update: u, tag: in.Tag, targets: in.Targets})
		}
	}
	s.prune()
	for _, k := range s.known {
		if k.failure != "" && k.tag != nil {
			k.failure = ""
			s.take(k)
		}
	}
}

// repeats reports whether two updates lack a value for the same reason.
func (u *Update) repeats(last *Update) bool {
	return u.NotPushed && last.NotPushed && u.MountType == last.MountType || u.Err != nil && last.Err != nil && u.Err.Error() == last.Err.Error()
}

// failAll reports an error of the stream once for each secret.
func (s *Subscription) failAll(e *Error) {
	for key, k := range s.known {
		if k.failure != e.Reason {
			k.failure = e.Reason
			s.known[key] = k
			s.queue(Update{Path: key.path, APIPath: key.apiPath, Err: e})
		}
	}
}
