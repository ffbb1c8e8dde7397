package directory

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Probe is Use for an operator's test. It also connects to the other servers once the first has
// accepted the password, and its errors include the network's.
func (c Client) Probe(ctx context.Context, use func(*Conn) error) error {
	if c.Settings.GetBinddn() != "" && strings.Join(c.Passwords, "") == "" {
		return fault.New(fault.Precondition, "the configuration has no bindpass; write it, or import with --snapshot")
	}
	var first string
	err := c.Use(ctx, func(conn *Conn) error {
		first = conn.Server
		return use(conn)
	})
	if err != nil {
		return fault.Wrap(err, fault.Precondition, "%s", withCause(err))
	}
	failed := c.UseOthers(ctx, first, use)
	if len(failed) == 0 {
		return nil
	}
	servers := slices.Sorted(maps.Keys(failed))
	return fault.New(fault.Precondition, "%s works, but not %s: %s", first, strings.Join(servers, ", "), withCause(failed[servers[0]]))
}

const seeLog = ", and see the server log"

func withCause(err error) string {
	text, logged := strings.CutSuffix(fault.From(err).Msg, seeLog)
	if logged {
		text += " (" + strings.ReplaceAll(cmp.Or(errors.Unwrap(err), err).Error(), "\n", "; ") + ")"
	}
	return text
}
