package lostwrites

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// change is a lost write, with its mount and route in the present state. Both can be nil.
type change struct {
	*Replay
	*conclavev1.SnapshotChange
	view  *state.View
	mount *mount.Mount
	route *engine.Route
	// rest is the path within the mount.
	rest string
}

// Repeat repeats a lost write if it can, and returns a note for the operator. There is none if the
// write withdrew nothing, or only what was created in the lost period.
func (r *Replay) Repeat(ctx context.Context, lost *conclavev1.SnapshotChange) (note string, err error) {
	c := &change{Replay: r, SnapshotChange: lost}
	if lost.Verb == withdrawal.Event {
		return qualified(lost, c.nameEvent()), nil
	}
	if err := domain.Read(r.Host, c.resolve); err != nil || c.view == nil {
		return "", err
	}
	note, err = c.handle(ctx)
	return qualified(lost, note), err
}

func (c *change) resolve(root *state.View) error {
	at, err := state.Within(root, strings.TrimSuffix(c.Namespace, "/"))
	switch {
	case err != nil, fault.Is(at.Closed, fault.NotFound):
		return err
	case at.Closed != nil:
		return fault.New(fault.Precondition, "its namespace is sealed or locked; open it, and run 'conclave operator lost-writes replay'")
	}
	c.view = at.View()
	c.mount, c.rest = c.Mounts.Of(c.view, c.Path)
	t, _ := c.Mounts.Resolve(c.view, engine.Verb(c.Verb), c.Path, func(*engine.Route) bool { return true })
	c.route = t.Route
	return nil
}

func (c *change) handle(ctx context.Context) (string, error) {
	switch {
	case c.mount == nil:
		return describe(c.SnapshotChange) + " was lost, and there is no such mount: if the mount was moved, repeat it at the former path", nil
	case c.Restriction != "":
		return c.reapply(ctx, c.Restriction)
	case c.route == nil:
		return c.name(), nil
	case withdrawal.AppOfLeak(c.Path) != "" && c.Fields["names"] != "":
		return c.markLeaked(ctx, withdrawal.AppOfLeak(c.Path), c.Fields["names"])
	case !c.route.Impact.Access.CanWithdraw():
		return "", nil
	case c.route.Impact.Repeats:
		return c.resend(ctx)
	case strings.HasPrefix(c.Path, "identity/"):
		return c.inIdentity(ctx)
	case strings.HasPrefix(c.Path, mount.Auth):
		return c.inAuthMethod(ctx)
	case strings.HasPrefix(c.Path, "sys/auth/") && c.route.Verb == engine.Delete:
		return c.remove(ctx, c.Path)
	case c.mount.Authority() != nil && strings.HasPrefix(c.rest, "revoke"):
		return "revocations at " + c.Path + " were lost, and are replayed separately: see 'conclave operator revocations list'", nil
	}
	return c.name(), nil
}

func (c *change) name() string {
	if target := c.Fields["unset_reference_to"]; target != "" {
		app := strings.TrimPrefix(c.Path, "sys/apps/")
		return fmt.Sprintf("the removal of a reference to %s was lost, so %s can still read it: run '%s' for each variable that refers to it",
			target, app, advice.ForApp(app).Command("env unset NAME"))
	}
	if strings.HasPrefix(c.Path, "sys/access/reviews/") && strings.HasSuffix(c.Path, "/sign-off") {
		return "the sign-off of the access review " + strings.Split(c.Path, "/")[3] + " was lost: its removals are repeated or named separately, but the review needs another sign-off"
	}
	if c.Path == "sys/rekey/init" {
		return describe(c.SnapshotChange) + " was lost, and is not repeated: a rekey that it began is undone, even if it was completed. " +
			"Have the holders test their old and new shares with 'conclave operator share verify', and rekey again"
	}
	return describe(c.SnapshotChange) + " was lost, and is not repeated: repeat it if it withdrew access"
}

func (c *change) send(ctx context.Context, verb engine.Verb, path string, fields map[string]any) (proto.Message, error) {
	in, err := new(conclavev1.CallRequest), error(nil)
	if len(fields) > 0 {
		if in.Input, err = json.Marshal(fields); err != nil {
			return nil, err
		}
	}
	return c.Send(ctx, c.Namespace, verb, path, in, nil)
}

// resend sends the same request again.
func (c *change) resend(ctx context.Context) (string, error) {
	if role := c.role(); role != "" {
		if exists, err := c.exists(ctx, role); !exists {
			return "", err
		}
	}
	fields := map[string]any{}
	for _, name := range c.route.Impact.RepeatsWith {
		if value := c.Fields[name]; value != "" {
			fields[name] = value
		}
	}
	_, err := c.send(ctx, c.route.Verb, c.Path, fields)
	if fault.Is(err, fault.NotFound) {
		return "", nil
	}
	return "repeated: " + c.Verb + " " + c.Path, err
}

// role returns the path of the role, user or mapping that a request to an auth method is about, or
// "".
func (c *change) role() string {
	var prefixes []string
	if roles := c.mount.Engine.Auth.Roles; roles != nil {
		prefixes = append([]string{roles.Prefix}, roles.Mappings...)
	} else if strings.HasPrefix(c.Path, mount.Tokens+"/") {
		prefixes = []string{"roles/"}
	}
	for _, prefix := range prefixes {
		if name, ok := strings.CutPrefix(c.rest, prefix); ok && strings.HasSuffix(prefix, "/") {
			if c.route.Pattern != prefix+"*" {
				name, _, _ = strings.Cut(name, "/")
			}
			return strings.TrimSuffix(c.Path, c.rest) + prefix + name
		}
	}
	return ""
}

// inAuthMethod removes a changed role, because the log has neither its password nor all settings.
func (c *change) inAuthMethod(ctx context.Context) (string, error) {
	role, deletes := c.role(), c.route.Verb == engine.Delete
	switch {
	case c.route.Impact.Access == impact.Withdraws && !deletes: // of a credential that an older log does not identify
	case role != "":
		return c.remove(ctx, role)
	case deletes && strings.HasPrefix(c.rest, "config/"):
		return c.remove(ctx, c.Path)
	case c.mount.Engine.Reapply != nil:
		note, err := c.reapply(ctx, c.rest)
		return cmp.Or(note, c.name()), err
	}
	return c.name(), nil
}

func (c *change) remove(ctx context.Context, path string) (string, error) {
	if exists, err := c.exists(ctx, path); !exists {
		return "", err
	}
	_, err := c.send(ctx, engine.Delete, path, nil)
	if path == c.Path && c.route.Verb == engine.Delete {
		return "repeated: delete " + path, err
	}
	return path + " is deleted, because a change to it was lost: create it again with its latest settings", err
}

func (c *change) exists(ctx context.Context, path string) (bool, error) {
	if engine.CheckPath(path) != nil {
		return false, nil
	}
	_, err := c.send(ctx, engine.Read, path, nil)
	if kind := fault.KindOf(err); kind == fault.NotFound || kind == fault.Invalid {
		return false, nil
	}
	return err == nil, err
}

// reapply has a mount repeat a restriction, see engine.Call.Restrict.
func (c *change) reapply(ctx context.Context, restriction string) (note string, err error) {
	if c.mount.Engine.Reapply == nil {
		return c.name(), nil
	}
	for answers := new(engine.Answers); ; {
		_, err = domain.Change(ctx, c.Host, func(tx *state.Tx) (err error) {
			in, open := tx.View.In(c.view.Namespace())
			if !open {
				return state.ErrNamespaceSealed
			}
			guard.Recovery.Exempt(tx)
			call := c.mount.Call(tx.In(in), c.Host.Node().Now())
			call.Path, call.Answers, call.Caller = restriction, answers, c.Caller.Display()
			if note, err = c.mount.Engine.Reapply(ctx, call); err != nil || !tx.Changed() {
				return err
			}
			return c.Host.NoteIn(in.Namespace(), strings.TrimPrefix(withdrawal.Restricted, "sys/"), audit.Field{Name: "namespace", Value: c.Namespace},
				audit.Field{Name: "path", Value: c.Path}, audit.Field{Name: engine.FactRestriction, Value: restriction}, audit.Field{Name: "by", Value: call.Caller})
		})
		pending, asks := err.(*engine.Pending)
		if !asks {
			break
		}
		pending.Do(ctx)
	}
	if note == "" || err != nil {
		return "", err
	}
	return strings.TrimSuffix(c.Path, c.rest) + note, nil
}
