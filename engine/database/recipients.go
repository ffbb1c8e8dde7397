package database

import (
	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

var errMoved = fault.New(fault.Invalid, "this change would send the stored password to another server, or trust more servers with it; "+
	"include password in the request. If the password is unknown, set a new one in the database first")

// recipients are who gets the password of a connection.
func (t *target) recipients() (driver.Recipients, error) {
	s, err := settingsOf(t.Config, t.Current, t.options)
	if err != nil {
		return nil, err
	}
	return t.kind.Check(s)
}

// keepPassword refuses a change by which a server gets the stored password that could not have it
// before. Who may write settings must not learn it: after rotate-root, nobody else knows it. A
// password that comes with the change takes its place, and that of a rotation under way.
func (d *databases) keepPassword(c *connection, before *peerv1.DatabaseConnectionRecord, to driver.Recipients, given bool, options engine.Options) error {
	if before.Current.Password == "" && before.Pending == nil {
		return nil
	}
	before = proto.CloneOf(before)
	if fewer(before.Config.TlsCa, c.Config.TlsCa) {
		before.Config.TlsCa = c.Config.TlsCa
	}
	if t, err := d.target(&connection{DatabaseConnectionRecord: before}, options); err == nil {
		if former, err := t.recipients(); err == nil && to.Within(former) {
			return nil
		}
	}
	if !given && c.Current.Password != "" {
		return errMoved
	}
	c.Pending = nil
	return nil
}

// fewer reports whether authorities are some of those before.
func fewer(before, now string) bool {
	all, _ := pemtext.Pool(before)
	_, hasAny := pemtext.Pool(now)
	both, _ := pemtext.Pool(before + "\n" + now)
	return hasAny && both.Equal(all)
}
