package pki

import (
	"cmp"
	"context"
	"crypto/x509"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/span"
)

// setting is a record below config/ whose writes change only the given fields.
type setting[T proto.Message] struct {
	path, what string
	defaults   func() T
}

var (
	urlConfig     = setting[*conclavev1.PKIURLConfig]{"config/urls", "the URLs that new certificates contain", func() *conclavev1.PKIURLConfig { return new(conclavev1.PKIURLConfig) }}
	clusterConfig = setting[*conclavev1.PKIClusterConfig]{"config/cluster", "the addresses of the mount", func() *conclavev1.PKIClusterConfig { return new(conclavev1.PKIClusterConfig) }}
	crlConfig     = setting[*conclavev1.PKICRLConfig]{"config/crl", "the CRL and OCSP settings", func() *conclavev1.PKICRLConfig {
		return &conclavev1.PKICRLConfig{
			Expiry: "72h", OcspExpiry: "12h", AutoRebuild: true, AutoRebuildGracePeriod: "12h", DeltaRebuildInterval: "15m", MaxCrlEntries: 100_000,
		}
	}}
)

func configRoutes() []engine.Route {
	return slices.Concat(
		urlConfig.routes(checkURLs, nil),
		clusterConfig.routes(checkCluster, nil),
		crlConfig.routes(checkCRLConfig, RenewCRLs),
	)
}

// get returns a value that must not be modified.
func (s setting[T]) get(call *engine.Call) (T, error) {
	value, _, err := cached(call, s.path, s.defaults())
	return value, err
}

func (s setting[T]) routes(check func(*engine.Call, T) error, changed func(*engine.Call) error) []engine.Route {
	return []engine.Route{
		engine.Handle(engine.Read, s.path, "read "+s.what, func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (T, error) {
			value, err := s.get(call)
			return proto.CloneOf(value), err
		}),
		engine.Handle(engine.Write, s.path, "change "+s.what, func(_ context.Context, call *engine.Call, in T) (T, error) {
			value, err := s.get(call)
			if err != nil {
				return value, err
			}
			value = proto.CloneOf(value)
			if engine.Update(value, proto.CloneOf(in)); proto.Size(value) > 16<<10 {
				return value, invalid("the settings must be at most 16 KiB")
			}
			if err := check(call, value); err != nil {
				return value, err
			}
			if err := engine.Store(call.Tx, s.path, value); err != nil || changed == nil {
				return value, err
			}
			return value, changed(call)
		}),
	}
}

// ClusterConfig returns the addresses of the mount.
func ClusterConfig(tx engine.Tx) (*conclavev1.PKIClusterConfig, error) {
	return clusterConfig.get(&engine.Call{Tx: tx})
}

func isURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && u.Scheme != "" && (u.Host != "" || u.Scheme == "ldap") && isVisibleASCII(text) && !strings.ContainsAny(text, "{}")
}

func checkCluster(_ *engine.Call, c *conclavev1.PKIClusterConfig) error {
	for _, text := range []string{c.Path, c.AiaPath} {
		if text != "" && !isURL(text) {
			return invalid("path and aia_path must be URLs such as https://conclave.example.com:8200/v1/pki")
		}
	}
	return nil
}

func urlsOf(s *conclavev1.PKIIssuerSettings) *conclavev1.PKIURLConfig {
	return &conclavev1.PKIURLConfig{
		IssuingCertificates: s.GetIssuingCertificates(), CrlDistributionPoints: s.GetCrlDistributionPoints(),
		DeltaCrlDistributionPoints: s.GetDeltaCrlDistributionPoints(), OcspServers: s.GetOcspServers(), EnableTemplating: s.GetEnableAiaUrlTemplating(),
	}
}

func allURLs(c *conclavev1.PKIURLConfig) []string {
	return slices.Concat(c.IssuingCertificates, c.CrlDistributionPoints, c.DeltaCrlDistributionPoints, c.OcspServers)
}

// fillURL replaces the templates that have a value.
func fillURL(text, issuerID string, cluster *conclavev1.PKIClusterConfig) string {
	for _, t := range [][2]string{{"{{issuer_id}}", issuerID}, {"{{cluster_path}}", cluster.Path}, {"{{cluster_aia_path}}", cluster.AiaPath}} {
		if t[1] != "" {
			text = strings.ReplaceAll(text, t[0], strings.TrimSuffix(t[1], "/"))
		}
	}
	return text
}

func checkURLs(call *engine.Call, c *conclavev1.PKIURLConfig) error {
	example := &conclavev1.PKIClusterConfig{Path: "https://example.com", AiaPath: "http://example.com"}
	for _, text := range allURLs(c) {
		if c.EnableTemplating {
			text = fillURL(text, "id", example)
		}
		if !isURL(text) || len(text) > maxValue {
			return invalid("a URL must be absolute and in ASCII; {{issuer_id}}, {{cluster_path}} and {{cluster_aia_path}} require that templating is enabled")
		}
	}
	if _, err := filledURLs(call, c, "id"); err != nil {
		call.Warn("no certificate can be issued until config/cluster has the paths that these URLs use")
	}
	return nil
}

func filledURLs(call *engine.Call, c *conclavev1.PKIURLConfig, issuerID string) (*conclavev1.PKIURLConfig, error) {
	if !c.EnableTemplating {
		return c, nil
	}
	cluster, err := clusterConfig.get(call)
	fill := func(texts []string) (out []string) {
		for _, text := range texts {
			if text = fillURL(text, issuerID, cluster); strings.Contains(text, "{{") {
				err = cmp.Or(err, invalid("a URL template needs path or aia_path; set it at config/cluster"))
			}
			out = append(out, text)
		}
		return out
	}
	filled := &conclavev1.PKIURLConfig{
		IssuingCertificates: fill(c.IssuingCertificates), CrlDistributionPoints: fill(c.CrlDistributionPoints),
		DeltaCrlDistributionPoints: fill(c.DeltaCrlDistributionPoints), OcspServers: fill(c.OcspServers),
	}
	return filled, err
}

// addURLs adds the issuer's URLs to a template, or the mount's if the issuer has none.
func addURLs(call *engine.Call, t *x509.Certificate, issuer *Issuer) (err error) {
	c := urlsOf(issuer.Settings)
	if len(allURLs(c)) == 0 {
		if c, err = urlConfig.get(call); err != nil {
			return err
		}
	}
	if c, err = filledURLs(call, c, issuer.Id); err != nil {
		return err
	}
	t.IssuingCertificateURL, t.CRLDistributionPoints, t.OCSPServer = c.IssuingCertificates, c.CrlDistributionPoints, c.OcspServers
	if len(c.DeltaCrlDistributionPoints) > 0 {
		t.ExtraExtensions = append(t.ExtraExtensions, freshestCRL(c.DeltaCrlDistributionPoints))
	}
	return nil
}

// duration reads a setting that Vault's API has as text. An invalid one is negative.
func duration(text string) time.Duration {
	n, ok := span.Seconds(text)
	if !ok || n < 0 || n > engine.Century {
		return -1
	}
	return seconds(uint64(n))
}

func checkCRLConfig(_ *engine.Call, c *conclavev1.PKICRLConfig) error {
	d := crlConfig.defaults()
	c.Expiry, c.OcspExpiry, c.MaxCrlEntries = cmp.Or(c.Expiry, d.Expiry), cmp.Or(c.OcspExpiry, d.OcspExpiry), cmp.Or(c.MaxCrlEntries, d.MaxCrlEntries)
	c.AutoRebuildGracePeriod, c.DeltaRebuildInterval = cmp.Or(c.AutoRebuildGracePeriod, d.AutoRebuildGracePeriod), cmp.Or(c.DeltaRebuildInterval, d.DeltaRebuildInterval)
	switch {
	case duration(c.Expiry) < time.Minute:
		return invalid("expiry must be a duration of at least 1m, such as 72h")
	case min(duration(c.OcspExpiry), duration(c.AutoRebuildGracePeriod), duration(c.DeltaRebuildInterval)) < 0:
		return invalid("ocsp_expiry, auto_rebuild_grace_period and delta_rebuild_interval must be durations such as 12h")
	case c.MaxCrlEntries < -1:
		return invalid("max_crl_entries must be positive, or -1")
	}
	return nil
}
