package enrollment

import (
	"context"
	"strconv"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// noticesPrefix has a record for each certificate that was announced as expiring, under the same
// name as below access.CertificatesPrefix. It outlives the certificate's record, which is removed
// when it expires. Index.Description is the expiration in Unix seconds, and Index.Version the
// number of alerts reached.
const noticesPrefix = "core/certificate-notices/"

var alertTimes = []time.Duration{30 * day, 7 * day, day}

// alertsReached counts the alerts for a certificate whose time has come. An enrolled certificate
// has none before its renewal is overdue.
func alertsReached(c *conclavev1.Certificate, now time.Time) (n uint32) {
	expires := c.Expires.AsTime()
	span := expires.Sub(c.Issued.AsTime())
	if c.RenewalTtlSeconds != 0 {
		if span /= 2; span <= day && span >= time.Hour && expires.Sub(now) <= span/2 {
			return 1
		}
	}
	for _, before := range alertTimes {
		if before < span && expires.Sub(now) <= before {
			n++
		}
	}
	return n
}

// announcer raises the events of one transaction.
type announcer struct {
	*Store
	tx  *state.Tx
	now time.Time
}

// announceExpiry raises expiry events for all client and operator certificates, enrolled or not.
func (s *Store) announceExpiry(ctx context.Context, _ uint64) error {
	defer s.overdue.Set(0)
	for pause := time.Second; sleep.About(ctx, pause); {
		revision, err := domain.Try(ctx, s.Host, func(tx *state.Tx) error {
			a := &announcer{Store: s, tx: tx, now: s.Host.Node().Now()}
			if err := a.settle(); err != nil {
				return err
			}
			return a.warn()
		})
		pause = time.Minute
		if revision != 0 {
			pause = time.Second // the transaction may have been full
		}
		if err := domain.IgnoreTransient(err); err != nil {
			return err
		}
	}
	return nil
}

func (a *announcer) full() bool { return a.tx.Touched() > state.Piece }

func (a *announcer) announce(phase, record string, notice *engine.Index, expires int64) error {
	path := "sys/certificates/" + access.FirstSerial(record, nil)
	a.tx.Audit("secret/"+phase, audit.Field{Name: "path", Value: path})
	return a.Host.Raise(a.tx, a.now, "secret."+phase, map[string]any{
		"path": path, "owner": notice.Owner, "environment": notice.Environment, "time": time.Unix(expires, 0).UTC().Format(time.RFC3339),
	})
}

// settle removes the notices of certificates that were renewed or revoked, or have expired.
func (a *announcer) settle() error {
	for path, notice := range a.tx.View.Scan(noticesPrefix, "") {
		record := access.CertificatesPrefix + path[len(noticesPrefix):]
		expires, _ := strconv.ParseInt(notice.Description, 10, 64)
		x, over := a.tx.View.Index(record), expires <= a.now.Unix()
		renewed := x != nil && x.Expires != expires
		if a.full() || x != nil && !renewed && !over {
			continue
		}
		a.tx.Delete(path)
		if over && !renewed {
			if err := a.announce("expired", record, notice, expires); err != nil {
				return err
			}
		}
	}
	return nil
}

func (a *announcer) warn() error {
	unguarded, overdue := a.tx.View.Begin(false), 0
	for record, x := range a.tx.View.Scan(access.CertificatesPrefix, "") {
		if a.full() || !access.Lives(x, a.now) || x.Expires > a.now.Add(alertTimes[0]).Unix() {
			continue
		}
		c, err := state.Read(unguarded, record, new(conclavev1.Certificate))
		if err != nil {
			return err
		}
		path := noticesPrefix + record[len(access.CertificatesPrefix):]
		notice := engine.Index{Owner: c.Owner, Environment: c.Environment, Description: strconv.FormatInt(x.Expires, 10), Version: alertsReached(c, a.now)}
		if notice.Version > 0 && c.RenewalTtlSeconds != 0 && !isOperator(c) {
			overdue++
		}
		if old := a.tx.View.Index(path); notice.Version == 0 || old != nil && old.Description == notice.Description && old.Version >= notice.Version {
			continue
		}
		a.tx.Put(path, &engine.Record{Index: notice})
		if err := a.announce("expiring", record, &notice, x.Expires); err != nil {
			return err
		}
	}
	if !a.full() {
		a.overdue.Set(float64(overdue))
	}
	return nil
}
