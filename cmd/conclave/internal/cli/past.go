package cli

import (
	"errors"
	"time"
)

// Past is a time: a day, a time in RFC 3339, or how long ago.
type Past time.Time

func (p *Past) String() string { return FormatTime(time.Time(*p)) }
func (*Past) Type() string     { return "time" }

func (p *Past) Set(text string) error {
	var ago Duration
	if ago.Set(text) == nil {
		*p = Past(time.Now().Add(-time.Duration(ago)))
		return nil
	}
	if (*Time)(p).Set(text) != nil {
		return errors.New("expected a duration such as 7d or 12h, a date such as 2027-01-31, or a time such as 2027-01-31T12:00:00Z")
	}
	return nil
}
