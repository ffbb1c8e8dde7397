package seals

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/alarmid"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/seal"
)

const (
	// notice is how early an alarm announces that a credential cannot be renewed any further.
	notice = 14 * 24 * time.Hour
	// leastPeriod is the outage that a renewed token must survive for a cold start.
	leastPeriod = time.Hour
	// leastInterval is the least time between two renewals that shows whether they extend anything.
	leastInterval = 10 * time.Second
	renewEvery    = time.Minute
)

// credential is what the renewals have shown of a seal's token or certificate.
type credential struct {
	seal.Validity
	renewed time.Time
	// stuck says that the last renewal did not extend it.
	stuck bool
}

// after returns the credential after a renewal. Servers do not reliably say whether a token is
// periodic, so it observes whether the expiration moves.
func (c credential) after(v seal.Validity, now time.Time) credential {
	passed := now.Sub(c.renewed)
	return credential{v, now, !c.Expires.IsZero() && passed >= leastInterval && v.Expires.Sub(c.Expires).Abs() < leastInterval/2}
}

// final returns when an operator must have replaced the credential, or the zero time.
func (c credential) final() time.Time {
	if c.stuck {
		return c.Expires
	}
	return c.Final
}

func (c credential) problem(now time.Time) string {
	final, period := c.final(), c.Expires.Sub(c.renewed).Round(time.Minute)
	switch {
	case c.Problem != "":
		return c.Problem + "; replace " + c.File
	case !final.IsZero() && final.Sub(now) <= min(notice, final.Sub(c.Issued)/4):
		return "expires at " + span.Date(final) + ", and cannot be renewed; replace " + c.File
	case !c.Expires.IsZero() && c.Issued.IsZero() && period < leastPeriod:
		return "is valid for less than an hour, so a cold start after a longer outage needs key shares; put a token with a longer period in " + c.File
	}
	return ""
}

// keepRenewing has its own goroutine, so that a check that hangs does not let a token expire.
func (s *Store) keepRenewing(ctx context.Context, h *health) {
	var c credential
	for pause := time.Duration(0); sleep.For(ctx, pause); {
		pause = renewEvery
		configured, _, _ := s.find(h.name)
		wrapper, expires := configured.Wrapper.(seal.Expiring)
		if !expires {
			continue
		}
		soon, cancel := context.WithTimeout(ctx, patience)
		v, err := wrapper.Renew(soon, s.binding(h.name))
		cancel()
		if err == nil { // the checks report a credential that does not work
			if c.renewed.IsZero() {
				pause = leastInterval
			}
			c = c.after(v, time.Now())
		}
		if c.Problem != "" {
			pause = checkEvery
		} else if left := time.Until(c.Expires); left > 0 {
			pause = min(pause, max(left/3, time.Second))
		}
		s.mu.Lock()
		h.credential = c
		s.raiseExpirationAlarm()
		s.mu.Unlock()
	}
}

func (s *Store) raiseExpirationAlarm() {
	var texts []string
	for _, name := range slices.Sorted(maps.Keys(s.health)) {
		if problem := s.health[name].credential.problem(time.Now()); problem != "" {
			texts = append(texts, "the credential of the seal "+name+" on "+s.Node+" "+problem)
		}
	}
	s.Host.Node().Alarm("seal"+alarmid.Expiration, strings.Join(texts, "; "))
}

// Expirations returns those of the seals' credentials, as far as the node can tell.
func (s *Store) Expirations() (all []*conclavev1.Expiration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(s.health)) {
		switch c := s.health[name].credential; {
		case !c.final().IsZero():
			all = append(all, &conclavev1.Expiration{Kind: "seal", Name: name, Expires: timestamppb.New(c.final()), Action: "replace " + c.File})
		case !c.Expires.IsZero():
			all = append(all, &conclavev1.Expiration{Kind: "seal", Name: name, Expires: timestamppb.New(c.Expires)})
		}
	}
	return all
}
