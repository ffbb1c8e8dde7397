package pki

import (
	"cmp"
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// Certificates and revocations carry the time of their own removal. A tidy operation finds those
// that were stored under other settings, and removes expired issuers.

const (
	tidyRunning   = "Running"
	tidyFinished  = "Finished"
	tidyCancelled = "Cancelled"
	// tidyBatch is how many records one transaction removes.
	tidyBatch = 2000
)

type tidySettings = conclavev1.PKITidyConfig

var tidyConfig = setting[*tidySettings]{"config/auto-tidy", "the settings of automatic tidying", func() *tidySettings {
	return &tidySettings{
		Enabled: true, TidyCertStore: true, TidyRevokedCerts: true, IntervalDuration: 12 * 3600, SafetyBuffer: 72 * 3600,
		IssuerSafetyBuffer: 365 * 24 * 3600, PauseDuration: "0s", AcmeAccountSafetyBuffer: 30 * 24 * 3600,
		RevocationQueueSafetyBuffer: 48 * 3600, MinStartupBackoffDuration: 300, MaxStartupBackoffDuration: 900,
	}
}}

func tidyRoutes() []engine.Route {
	accepted := engine.Vault{Status: func(proto.Message) int { return 202 }}
	return append(tidyConfig.routes(checkTidyConfig, func(call *engine.Call) error {
		planMaintenance(call)
		return nil
	}),
		without(engine.Handle(engine.Write, "tidy", "start removing expired certificates, revocations or issuers", writeTidy).Freeing().InVault(accepted),
			"enabled", "interval_duration", "min_startup_backoff_duration", "max_startup_backoff_duration",
			"maintain_stored_certificate_counts", "publish_stored_certificate_count_metrics"),
		engine.Handle(engine.Write, "tidy-cancel", "cancel the running tidy operation", cancelTidy),
		engine.Handle(engine.Read, "tidy-status", "read the status of the last tidy operation",
			func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.PKITidyStatus, error) {
				return tidyStatus(call)
			}),
	)
}

func checkTidyConfig(call *engine.Call, c *tidySettings) error {
	previous, err := tidyConfig.get(call)
	switch c.PauseDuration = cmp.Or(c.PauseDuration, "0s"); {
	case err != nil:
		return err
	case c.SafetyBuffer == 0 || c.IssuerSafetyBuffer == 0:
		return invalid("safety_buffer and issuer_safety_buffer must be greater than zero")
	case c.IntervalDuration == 0:
		return invalid("interval_duration must be greater than zero")
	case duration(c.PauseDuration) < 0:
		return invalid("pause_duration must be a duration such as 1s")
	case previous.Enabled && previous.TidyCertStore && (!c.Enabled || !c.TidyCertStore || c.SafetyBuffer > previous.SafetyBuffer):
		for range call.Tx.Scan(certPrefix, "") {
			call.Warn("certificates that are already stored are still removed %s after they expire", seconds(previous.SafetyBuffer))
			break
		}
	}
	return nil
}

func loadTidy(tx engine.Tx) (*conclavev1.PKITidyRecord, error) {
	r, _, err := engine.Load(tx, tidyPath, new(conclavev1.PKITidyRecord))
	r.Status = cmp.Or(r.Status, &conclavev1.PKITidyStatus{State: "Inactive"})
	return r, err
}

func tidyStatus(call *engine.Call) (*conclavev1.PKITidyStatus, error) {
	r, err := loadTidy(call.Tx)
	for range call.Tx.Scan(certPrefix, "") {
		r.Status.CurrentCertStoreCount++
	}
	for _, x := range call.Tx.Scan(revokedPrefix, "") {
		if x.Version != tidied {
			r.Status.CurrentRevokedCertCount++
		}
	}
	return r.Status, err
}

func writeTidy(_ context.Context, call *engine.Call, in *tidySettings) (*conclavev1.PKITidyStatus, error) {
	r, err := loadTidy(call.Tx)
	switch {
	case err != nil:
		return nil, err
	case r.Status.State == tidyRunning:
		call.Warn("a tidy operation is already running; see tidy-status")
		return r.Status, nil
	case !in.TidyCertStore && !in.TidyRevokedCerts && !in.TidyExpiredIssuers:
		call.Warn("nothing is removed without tidy_cert_store, tidy_revoked_certs or tidy_expired_issuers")
	}
	return r.Status, startTidy(call, r, in, false)
}

func cancelTidy(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.PKITidyStatus, error) {
	r, err := loadTidy(call.Tx)
	if err != nil || r.Status.State != tidyRunning {
		call.Warn("no tidy operation is running")
		return r.Status, err
	}
	r.Status.State, r.Status.TimeFinished = tidyCancelled, new(rfc3339(call.Now))
	return r.Status, engine.Store(call.Tx, tidyPath, r)
}

func (m *maintenance) autoTidy() error {
	config, err := tidyConfig.get(m.call)
	if err != nil || !config.Enabled {
		return err
	}
	r, err := loadTidy(m.call.Tx)
	interval := max(seconds(config.IntervalDuration), time.Second)
	if err != nil || !m.isDue(time.Unix(r.Started, 0).Add(interval)) {
		return err
	}
	if m.isDue(m.call.Now.Add(interval)); r.Status.State == tidyRunning {
		return nil
	}
	return startTidy(m.call, r, config, true)
}

func startTidy(call *engine.Call, r *conclavev1.PKITidyRecord, c *tidySettings, automatic bool) error {
	d, last := tidyConfig.defaults(), r.Status.LastAutoTidyFinished
	proto.Reset(r.Status)
	proto.Merge(r.Status, &conclavev1.PKITidyStatus{
		State: tidyRunning, TimeStarted: new(rfc3339(call.Now)), LastAutoTidyFinished: last,
		TidyCertStore: c.TidyCertStore, TidyRevokedCerts: c.TidyRevokedCerts, TidyExpiredIssuers: c.TidyExpiredIssuers,
		SafetyBuffer: cmp.Or(c.SafetyBuffer, d.SafetyBuffer), IssuerSafetyBuffer: cmp.Or(c.IssuerSafetyBuffer, d.IssuerSafetyBuffer),
	})
	r.Cursor, r.Automatic, r.Started = "", automatic, call.Now.Unix()
	if c.TidyExpiredIssuers {
		if err := removeExpiredIssuers(call, seconds(r.Status.IssuerSafetyBuffer)); err != nil {
			return err
		}
	}
	return tidyStep(call, r)
}

func removeExpiredIssuers(call *engine.Call, buffer time.Duration) error {
	c, err := editCatalog(call)
	if err != nil {
		return err
	}
	var expired []*entry
	for _, e := range c.Issuers {
		i, err := loadIssuer(call, e.Id)
		if err != nil {
			return err
		}
		if e.Id != c.DefaultIssuer && i.Cert.NotAfter.Add(buffer).Before(engine.VerifiedTime(call.Tx, call.Now)) {
			expired = append(expired, e)
		}
	}
	if len(expired) == 0 {
		return nil
	}
	if err := c.removeIssuers(call, expired...); err != nil {
		return err
	}
	return c.save(call)
}

func continueTidy(call *engine.Call) error {
	r, err := loadTidy(call.Tx)
	if err != nil || r.Status.State != tidyRunning {
		return err
	}
	return tidyStep(call, r)
}

// tidied is the Index.Version of a revocation that is kept only for CRLs; see keepRevocations.
const tidied = 1

// tidyRevocation removes an expired revocation, or hides it while CRLs need it.
func tidyRevocation(call *engine.Call, path string, x engine.Index, withCertificate bool) error {
	if needed := time.Unix(x.Expires, 0).Add(keepRevocations); needed.Before(engine.VerifiedTime(call.Tx, call.Now)) {
		call.Tx.Delete(path)
	} else if x.Version != tidied {
		x.Version = tidied
		call.Tx.Put(path, &engine.Record{Index: x.DeletedAt(needed)})
	}
	if !withCertificate {
		return nil
	}
	serial, _, _ := strings.Cut(path[len(revokedPrefix):], "/")
	stored, ok, err := call.Tx.Get(certPrefix + serial)
	if ok && stored.Index.Expires == x.Expires { // another CA can use the same serial number
		call.Tx.Delete(certPrefix + serial)
	}
	return err
}

// tidyStep removes one batch, and plans the next.
func tidyStep(call *engine.Call, r *conclavev1.PKITidyRecord) error {
	s, removed := r.Status, 0
	for _, kind := range []struct { // in the order of their paths
		wanted bool
		prefix string
		count  *uint64
	}{
		{s.TidyRevokedCerts, revokedPrefix, &s.RevokedCertDeletedCount},
		{s.TidyCertStore, certPrefix, &s.CertStoreDeletedCount},
	} {
		if !kind.wanted {
			continue
		}
		limit := engine.VerifiedTime(call.Tx, call.Now).Add(-seconds(s.SafetyBuffer)).Unix()
		for path, x := range call.Tx.Scan(kind.prefix, r.Cursor) {
			if x.Expires == 0 || x.Expires >= limit {
				continue
			}
			if kind.prefix == certPrefix {
				call.Tx.Delete(path)
			} else if err := tidyRevocation(call, path, *x, !r.Automatic); err != nil {
				return err
			}
			if x.Version != tidied {
				*kind.count++
			}
			if removed++; removed == tidyBatch {
				r.Cursor = path
				engine.Plan(call.Tx, call.Now, dueTidy)
				return engine.Store(call.Tx, tidyPath, r)
			}
		}
	}
	if s.State, s.TimeFinished = tidyFinished, new(rfc3339(call.Now)); r.Automatic {
		s.LastAutoTidyFinished = s.TimeFinished
	}
	return engine.Store(call.Tx, tidyPath, r)
}
