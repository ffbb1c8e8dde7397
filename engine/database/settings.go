package database

import (
	"crypto/tls"
	"strconv"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/dsn"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/outbound"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

// The values of password_authentication.
const sendPassword, sendVerifier = "password", "scram-sha-256"

// settingsOf turns the settings of a connection into those of its driver.
func settingsOf(c *conclavev1.DatabaseConfig, login *peerv1.DatabaseLogin, options engine.Options) (*driver.Settings, error) {
	secure, err := tlsOf(c)
	if err != nil {
		return nil, err
	}
	s := &driver.Settings{
		URL: c.ConnectionUrl, Username: login.Username, Password: login.Password, Fields: map[string]string{}, TLS: secure,
		SendPasswords: c.PasswordAuthentication == sendPassword,
		AllowInsecure: c.GetAllowInsecure(),
		Dial:          outbound.Terms{Loopback: !options.Tenant}.Dial,
		MaxOpen:       int(c.MaxOpenConnections), MaxIdle: int(c.MaxIdleConnections), MaxLifetime: time.Duration(c.MaxConnectionLifetime) * time.Second,
	}
	if c.Host != "" {
		s.Fields["host"] = c.Host
	}
	if c.WriteConcern != "" {
		s.Fields["write_concern"] = c.WriteConcern
	}
	if c.Port != 0 {
		s.Fields["port"] = strconv.Itoa(int(c.Port))
	}
	return s, nil
}

// noCA is what Terraform's provider sends for Redis if ca_cert is not set, and expects to read
// back.
const noCA = "0"

// tlsOf is nil if the settings say nothing of TLS.
func tlsOf(c *conclavev1.DatabaseConfig) (*tls.Config, error) {
	certificate, key := c.TlsCertificate, c.PrivateKey
	if certificate == "" && key == "" {
		certificate, key = c.TlsCertificateKey, c.TlsCertificateKey
	}
	hasCA := c.TlsCa != "" && c.TlsCa != noCA
	if !c.Tls && !hasCA && certificate == "" && key == "" && c.TlsServerName == "" && !c.TlsSkipVerify {
		return nil, nil
	}
	out := &tls.Config{ServerName: c.TlsServerName, InsecureSkipVerify: c.TlsSkipVerify, MinVersion: tls.VersionTLS12}
	if hasCA {
		var ok bool
		if out.RootCAs, ok = pemtext.Pool(c.TlsCa); !ok {
			return nil, fault.New(fault.Invalid, "tls_ca must contain PEM certificates")
		}
	}
	if certificate == "" && key == "" {
		return out, nil
	}
	pair, err := pemtext.KeyPair(certificate, key)
	if err != nil {
		return nil, fault.New(fault.Invalid, "tls_certificate and private_key must be a PEM certificate and its key")
	}
	out.Certificates = []tls.Certificate{pair}
	return out, nil
}

func (d *databases) check(c *conclavev1.DatabaseConfig) (*driver.Driver, error) {
	kind := d.driverOf(c.PluginName)
	if kind == nil {
		return nil, fault.New(fault.Invalid, "plugin_name must be %s", d.known())
	}
	if c.WriteConcern != "" && kind.Names[0] != "mongodb" {
		return nil, fault.New(fault.Invalid, "write_concern is supported only for MongoDB")
	}
	// Everyone who can read the settings sees the URL.
	for _, found := range dsn.Passwords(c.ConnectionUrl) {
		if found.Text != dsn.Placeholder {
			return nil, fault.New(fault.Invalid, "connection_url must not contain a password; use {{username}} and {{password}} in the URL, and set the fields username and password")
		}
	}
	if how := c.PasswordAuthentication; how != "" && how != sendPassword && how != sendVerifier {
		return nil, fault.New(fault.Invalid, "password_authentication must be %s or %s", sendVerifier, sendPassword)
	}
	if c.MaxOpenConnections < 0 || c.MaxOpenConnections > 1000 || c.MaxIdleConnections > 1000 || c.MaxConnectionLifetime > engine.Century {
		return nil, fault.New(fault.Invalid, "max_open_connections must be from 0 to 1000, max_idle_connections at most 1000, and max_connection_lifetime at most 100 years")
	}
	return kind, nil
}

// known lists the names of the drivers.
func (d *databases) known() (names string) {
	for i := range d.drivers {
		if i > 0 {
			names += " or "
		}
		names += d.drivers[i].Names[0]
	}
	return names
}
