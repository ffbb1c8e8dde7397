package authority

import (
	"context"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/span"
)

const (
	operatorAlarm = "operator-expiration"
	caAlarm       = "ca-expiration"
	// operatorNotice and caNotice are how early an expiration is announced.
	operatorNotice = 14 * 24 * time.Hour
	caNotice       = 90 * 24 * time.Hour
)

// announceExpirations raises alarms before nobody can operate the cluster any more.
func (s *Store) announceExpirations(ctx context.Context, _ uint64) error {
	node := s.host.Node()
	defer node.Alarm(operatorAlarm, "")
	defer node.Alarm(caAlarm, "")
	for pause := time.Second; sleep.About(ctx, pause); {
		began := time.Now()
		err := domain.Read(s.host, func(v *state.View) error {
			now := node.Now()
			own, _, err := Of(v.State())
			if err != nil {
				return err
			}
			all, err := s.certificates(v, now)
			if err != nil {
				return err
			}
			node.Alarm(operatorAlarm, operatorWarning(all, now))
			node.Alarm(caAlarm, caWarning(own.Current.NotAfter, now))
			return nil
		})
		if domain.IgnoreTransient(err) != nil {
			return err
		}
		pause = max(10*time.Second, 500*time.Since(began)) // there can be many enrolled servers
	}
	return nil
}

// operatorWarning is about the last certificate of an operator with all permissions. A cluster that
// has none is operated with tokens.
func operatorWarning(all []*conclavev1.Certificate, now time.Time) string {
	var last *conclavev1.Certificate
	for _, c := range all {
		if c.Role == conclavev1.Role_ROLE_OPERATOR && len(c.Policies) == 0 && c.Expires.GetSeconds() > last.GetExpires().GetSeconds() {
			last = c
		}
	}
	if last == nil || last.Expires.AsTime().Sub(now) > operatorNotice {
		return ""
	}
	return "the last operator certificate, of " + last.Name + ", expires at " + span.Date(last.Expires.AsTime()) +
		"; issue another with 'conclave operator cert issue NAME --operator'"
}

func caWarning(expires, now time.Time) string {
	if expires.Sub(now) > caNotice {
		return ""
	}
	return "the cluster CA expires at " + span.Date(expires) + "; replace it with 'conclave operator ca rotate'"
}
