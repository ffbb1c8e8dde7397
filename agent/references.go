package agent

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"

	"github.com/conclave-secrets/conclave/agent/internal/render"
	"github.com/conclave-secrets/conclave/client"
)

// errUnread is no problem of its own: the target's follower reports a value or the reason.
var errUnread = errors.New("it has not been read yet")

// targets yields the secrets that the content refers to, each with a variable.
func (c content) targets(overrides map[string]string) iter.Seq2[client.ReferenceTarget, string] {
	if c.secret == nil {
		return func(func(client.ReferenceTarget, string) bool) {}
	}
	return c.secret.Targets(overrides)
}

func (c content) asTarget() client.TargetContent {
	t := client.TargetContent{Fields: c.fields}
	if c.secret != nil {
		t.Owner, t.Environment = c.secret.Metadata.Owner, c.secret.Metadata.Environment
	}
	return t
}

// hasLiteral reports whether a field can be delivered without any target.
func (c content) hasLiteral(field string) bool {
	_, has := c.fields[field]
	return has && field != ""
}

// resolve returns the content with references and overrides as fields. Targets are by MOUNT/PATH.
func (c content) resolve(overrides map[string]string, targets map[string]content) (content, error) {
	if c.secret == nil {
		if c.fields = maps.Clone(c.fields); c.fields != nil {
			maps.Copy(c.fields, overrides)
		}
		return c, nil
	}
	s, err := c.secret.Resolved(overrides, func(t client.ReferenceTarget) (client.TargetContent, error) {
		target, known := targets[t.String()]
		if !known {
			return client.TargetContent{}, errUnread
		}
		return target.asTarget(), nil
	})
	if err != nil || s == c.secret {
		return c, err
	}
	resolved := contentOf(s)
	resolved.at = c.at
	return resolved, nil
}

// referredBy adds the variable, if there is one, to an error that begins with the path of a target.
func referredBy(variable string, err error) error {
	if variable == "" {
		return err
	}
	return fmt.Errorf("%s refers to %w", variable, err)
}

// targetFollowers are those that only references need, by path. Serve has subscriptions instead.
type targetFollowers map[string]*targetFollower

type targetFollower struct {
	*follower
	cancel context.CancelFunc
}

// update follows exactly the paths in needed, and returns those that it no longer follows.
func (all targetFollowers) update(ctx context.Context, source *feed, needed map[string]string) (stopped []string) {
	for path := range needed {
		if all[path] == nil {
			ctx, cancel := context.WithCancel(ctx)
			f := &follower{feed: source, Query: render.Read(path), ofTarget: true}
			all[path] = &targetFollower{f, cancel}
			source.workers.Go(func() { f.run(ctx) })
		}
	}
	for path, f := range all {
		if needed[path] == "" {
			f.cancel()
			delete(all, path)
			stopped = append(stopped, path)
		}
	}
	return stopped
}

// stopped reports whether a report is the last one of a follower that was canceled.
func (all targetFollowers) stopped(r report) bool {
	return r.from.ofTarget && (all[r.path] == nil || all[r.path].follower != r.from)
}
