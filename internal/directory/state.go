package directory

import (
	"strconv"
	"strings"
	"time"

	goldap "github.com/go-ldap/ldap/v3"
)

// State is what an account's entry says about its use. It knows the attributes of Active Directory,
// OpenLDAP's password policy and 389 Directory Server.
type State struct {
	// Barred is why the account must not be used, such as "disabled", or empty.
	Barred string
	// Locked says that OpenLDAP has a lock, which a new password would remove. The mark of a
	// temporary lock stays after its end, until the next bind.
	Locked bool
}

// StateAttributes are those that StateOf needs.
var StateAttributes = []string{"userAccountControl", "accountExpires", "pwdAccountLockedTime", "pwdStartTime", "pwdEndTime", "nsAccountLock"}

// StateOf evaluates an entry.
func StateOf(e *goldap.Entry, now time.Time) State {
	const accountDisable, secondsSince1601, ticksPerSecond = 2, 11_644_473_600, 10_000_000
	value := e.GetEqualFoldAttributeValue
	control, _ := strconv.ParseInt(value("userAccountControl"), 10, 64) // 0 if absent
	expires, _ := strconv.ParseInt(value("accountExpires"), 10, 64)
	start, _ := generalizedTime(value("pwdStartTime"))
	end, ends := generalizedTime(value("pwdEndTime"))
	s := State{Locked: value("pwdAccountLockedTime") != ""}
	switch {
	case control&accountDisable != 0, strings.EqualFold(value("nsAccountLock"), "true"):
		s.Barred = "disabled"
	case strings.HasPrefix(value("pwdAccountLockedTime"), "0000"): // the year 0 means permanently
		s.Barred = "locked"
	case expires > 0 && expires/ticksPerSecond-secondsSince1601 <= now.Unix(), ends && !now.Before(end):
		s.Barred = "expired"
	case now.Before(start):
		s.Barred = "not valid yet"
	}
	return s
}

// generalizedTime follows RFC 4517, section 3.3.13, but ignores a fraction.
func generalizedTime(text string) (time.Time, bool) {
	if fraction := strings.IndexAny(text, ".,"); fraction >= 0 {
		text = text[:fraction] + strings.TrimLeft(text[fraction+1:], "0123456789")
	}
	for _, layout := range []string{"20060102150405", "200601021504", "2006010215"} {
		for _, zone := range []string{"Z0700", "Z07"} {
			if t, err := time.Parse(layout+zone, text); err == nil {
				return t, true
			}
		}
	}
	return time.Time{}, false
}

// State reads the state of an account. It is empty if the entry is missing or not readable.
func (c *Conn) State(dn string, now time.Time) (State, error) {
	switch e, err := c.Read(dn, StateAttributes...); {
	case e != nil:
		return StateOf(e, now), nil
	case Declined(err):
		return State{}, nil
	default:
		return State{}, err
	}
}

// TestPassword is Accepts, and also reports whether the password policy allows the account nothing
// but to change its password.
func (c *Conn) TestPassword(dn, password string) (accepted, mustChange bool, err error) {
	r, err := c.SimpleBind(goldap.NewSimpleBindRequest(dn, password, []goldap.Control{goldap.NewControlBeheraPasswordPolicy()}))
	if accepted, err = bindResult(err); !accepted {
		return false, false, err
	}
	policy, ok := goldap.FindControl(r.Controls, goldap.ControlTypeBeheraPasswordPolicy).(*goldap.ControlBeheraPasswordPolicy)
	return true, ok && policy.Error == goldap.BeheraChangeAfterReset, nil
}
