package database

import (
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// Redis and MongoDB use TLS only if a stored setting says so. A write stores their default as
// tls=true, so a record means the same to every release, and one without TLS keeps its transport.

// omitsTLS reports whether a password goes to another machine without TLS, because no setting
// enables or disables it.
func (d *databases) omitsTLS(c *conclavev1.DatabaseConfig) bool {
	kind := d.driverOf(c.PluginName)
	if kind == nil || kind.OmitsTLS == nil {
		return false
	}
	s, err := settingsOf(c, &peerv1.DatabaseLogin{Username: c.Username}, engine.Options{})
	if err != nil {
		return false
	}
	to, err := kind.Check(s)
	return err == nil && kind.OmitsTLS(s) && to.HasRemote()
}

// needsDefaultTLS reports whether a write has led to settings that omit TLS, although neither the
// write nor the connection has chosen that.
func (d *databases) needsDefaultTLS(before, after, in *conclavev1.DatabaseConfig) bool {
	switch {
	case after.GetAllowInsecure() || !d.omitsTLS(after):
		return false
	case in.AllowInsecure != nil: // allow_insecure=false
		return true
	}
	return !slices.Contains(in.Given, "tls") && !d.omitsTLS(before)
}
