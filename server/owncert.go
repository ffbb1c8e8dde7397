package server

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/transport/owncert"
)

const (
	ownCertificateAlarm = "http-certificate"
	ownExpirationAlarm  = "http-certificate-expiration"
	// A replacement has this many reloads, a second apart, to write both files before an alarm.
	ownCertificateGrace = 3

	noTLSNames = "listen.tls_cert_file is never served, because names has no hostname; add the hostname or IP address that clients use to listen.tls_names"
)

func (l *Listen) tlsNames() []string { return *cmp.Or(l.TLSNames, new([]string)) }

func isAddress(name string) bool { return net.ParseIP(name) != nil }

// checkTLSSettings does not read the files, which must not keep a node from starting.
func (c *Config) checkTLSSettings(add func(format string, args ...any)) {
	switch l := c.Listen; {
	case l.TLSCertFile == "" && (l.TLSKeyFile != "" || len(l.tlsNames()) > 0):
		add("listen.tls_key_file and listen.tls_names require listen.tls_cert_file")
	case l.TLSCertFile != "" && (!filepath.IsAbs(l.TLSCertFile) || l.TLSKeyFile != "" && !filepath.IsAbs(l.TLSKeyFile)):
		add("listen.tls_cert_file and listen.tls_key_file must be absolute paths")
	}
	if err := ca.CheckHosts(c.Listen.tlsNames()); err != nil {
		add("listen.tls_names: %w", err)
	}
}

// ownCertificate returns nil if none is configured. Nothing is loaded yet.
func (c *Config) ownCertificate() *owncert.Source {
	l := c.Listen
	if l == nil || l.TLSCertFile == "" {
		return nil
	}
	s, names := &owncert.Source{CertFile: l.TLSCertFile, KeyFile: cmp.Or(l.TLSKeyFile, l.TLSCertFile)}, l.tlsNames()
	if len(names) == 0 {
		names = slices.DeleteFunc(slices.Clone(c.Names), isAddress)
	}
	for _, name := range names {
		s.Names = append(s.Names, strings.ToLower(strings.TrimSuffix(name, ".")))
	}
	return s
}

// CheckTLSFiles reports why the HTTP port could not use listen.tls_cert_file and its key.
func (c *Config) CheckTLSFiles() (err error) {
	if s := c.ownCertificate(); s != nil {
		_, err = s.Reload(time.Now())
	}
	return err
}

func (n *node) reloadOwnCertificate() error {
	changed, err := n.ownCert.Reload(time.Now())
	if changed {
		n.logger.Info("loaded the certificate of the HTTP port", "file", n.ownCert.CertFile, "names", n.ownCert.Names, "expires", n.ownCert.Expires())
	}
	return err
}

// watchOwnCertificate follows the files and keeps their alarms current.
func (n *node) watchOwnCertificate(ctx context.Context) error {
	alarm := func(id, text string) {
		if text != "" {
			text = "the HTTP port of " + n.identity.ID + ": " + text
		}
		n.cluster.Alarm(id, text)
	}
	for failures := 0; sleep.For(ctx, time.Second); {
		err, problem := n.reloadOwnCertificate(), ""
		if failures++; err == nil {
			failures = 0
		}
		switch {
		case len(n.ownCert.Names) == 0:
			problem = noTLSNames
		case err != nil && n.ownCert.Expires().IsZero():
			problem = fmt.Sprintf("%v (clients get the node certificate meanwhile)", err)
		case failures >= ownCertificateGrace:
			problem = fmt.Sprintf("%v (clients still get the certificate that is valid until %s)", err, span.Date(n.ownCert.Expires()))
		}
		alarm(ownCertificateAlarm, problem)
		alarm(ownExpirationAlarm, n.ownCert.Expiring(time.Now()))
	}
	return nil
}

func (d *diagnosis) checkOwnCertificate(f *findings) {
	s, now := d.cfg.ownCertificate(), time.Now()
	if s == nil {
		return
	}
	if _, err := s.Reload(now); err != nil {
		f.add(Failed, "%v", err)
	} else if text := s.Expiring(now); text != "" {
		f.add(Warning, "%s", text)
	} else {
		f.add(Passed, "%s is valid until %s", s.CertFile, span.Date(s.Expires()))
	}
}
