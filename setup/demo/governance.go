package demo

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/drill"
	"github.com/conclave-secrets/conclave/internal/fingerprint"
)

const daySeconds = uint64(day / time.Second)

func (c *company) addRotation() {
	rotation := c.operator.Rotation()
	for _, p := range []*conclavev1.RotationPolicy{
		{Name: "api-keys", Class: "api-key", MaxAgeSeconds: 90 * daySeconds},
		{Name: "databases", Class: "db-credential", MaxAgeSeconds: 120 * daySeconds},
		{Name: "sessions", Class: "password", Environment: "prod", MaxAgeSeconds: 30 * daySeconds, Rotator: "generate"},
	} {
		c.do(func() error { return rotation.WritePolicy(c.ctx, p) })
	}
	c.do(func() error {
		_, err := rotation.RequestException(c.ctx, "secret/shop/storefront/prod/search", "The vendor contract ends next month", time.Now().Add(40*day))
		return err
	})
	// The service has not read this version yet.
	c.put("shop/shipping/prod/carrier", "api-key", fields{"api_key": rand.Text()}, 0)
}

func (c *company) addFindings() {
	c.report("checkout-repository", "payments", "git",
		finding("deploy/prod.env", 4, "password", c.get(c.operator, "payments/checkout/prod/database", "password")),
		finding("scripts/refund.py", 17, "api-key", rand.Text()))
	c.report("storefront-repository", "shop", "git")
	c.report("build-server", "platform", "host",
		finding("/var/lib/build/.netrc", 3, "password", rand.Text()),
		finding("/etc/cron.d/export", 2, "password", c.get(c.operator, "legacy/ftp", "password")))
}

func finding(file string, line uint32, class, value string) *conclavev1.ReportedFinding {
	digest := fingerprint.Digest([]byte(value))
	return &conclavev1.ReportedFinding{Place: &conclavev1.FindingPlace{Path: file, Line: line}, Class: class, Digest: digest[:]}
}

func (c *company) report(source, owner, kind string, found ...*conclavev1.ReportedFinding) {
	c.write("sys/findings/sources/"+source, fields{"owner": owner})
	c.do(func() error {
		return c.operator.Findings().Report(c.ctx, source, &conclavev1.FindingReport{Kind: kind, Complete: true, Findings: found})
	})
}

// runDrill makes the operator the only approver, so that a visitor can give an order alone.
func (c *company) runDrill() {
	c.do(func() error {
		issued, err := c.operator.Sys().ListCertificates(c.ctx, new(conclavev1.ListCertificatesRequest))
		if err != nil {
			return err
		}
		settings := &conclavev1.BreakGlassSettings{Threshold: 1, DrillIntervalSeconds: 90 * daySeconds}
		for _, certificate := range issued.Certificates {
			settings.Approvers = append(settings.Approvers, &conclavev1.BreakGlassSettings_Approver{Name: certificate.Name})
		}
		if err := c.operator.BreakGlass().SetUp(c.ctx, settings); err != nil {
			return err
		}
		_, err = drill.Run(c.ctx, c.config)
		return err
	})
}

// addAuditTrail ends the log with everyday requests, one of which is denied.
func (c *company) addAuditTrail() {
	c.write("sys/audit-sinks/archive", fields{"type": "file", "address": "audit.ocsf", "format": "ocsf"})
	c.as("shop-lead", func(lead *client.Client) { c.get(lead, "shop/storefront/prod/database", "") })
	c.as("payments-developer", func(developer *client.Client) {
		c.get(developer, "payments/checkout/dev/database", "")
		c.deniedRead(c.ctx, developer, "payments/checkout/prod/database")
	})
	c.do(func() error {
		_, err := c.operator.SignAuditCheckpoint(c.ctx)
		return err
	})
}

func (c *company) addApprovals() {
	const name = "platform/cloud/prod/root-account"
	c.put(name, "password", fields{"password": rand.Text()}, 3*day,
		client.SetOwner("platform"), client.SetEnvironment("prod"), client.SetSensitivity("high"))
	c.write("sys/approval-requirements/secret/"+name, fields{"approvers": []string{"group:auditors"}})
	c.as("platform-lead", func(lead *client.Client) {
		c.deniedRead(client.WithApproval(c.ctx, "Update the billing contact"), lead, name)
	})
	c.write("sys/access/reviews", fields{"owner": "platform", "reviewers": []string{"group:auditors"}})
}

func (c *company) deniedRead(ctx context.Context, caller *client.Client, name string) {
	c.do(func() error {
		if _, err := caller.KV("").Get(ctx, name); !errors.Is(err, client.ErrDenied) {
			return fmt.Errorf("reading %s was not denied: %v", name, err)
		}
		return nil
	})
}
