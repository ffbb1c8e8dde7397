package database

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/redact"
)

// Vault's clients compare what they read with what they wrote, so settings read back over HTTP as
// in Vault. The JSON that gRPC returns keeps the form of the first release.

func (d *databases) readConfig(_ context.Context, call *engine.Call, _ *conclavev1.DatabaseRequest) (*conclavev1.DatabaseConfig, error) {
	c, err := connectionNamed(call.Tx, call.Path)
	if err != nil {
		return nil, err
	}
	out := proto.CloneOf(c.Config)
	out.PrivateKey, out.TlsCertificateKey, out.VerifyConnection = "", "", nil
	out.TlsCertificate, out.TlsCa = redact.PEMKeys(out.TlsCertificate), redact.PEMKeys(out.TlsCa) // a combined PEM file is accepted
	if d.omitsTLS(c.Config) {
		out.AllowInsecure = new(true)
	}
	if call.VaultAPI {
		out.VerifyConnection = new(c.Config.VerifyConnection == nil || *c.Config.VerifyConnection)
	}
	if !call.VaultAPI && c.lacksPassword() { // imports ask for this
		call.Warn("The connection has no password")
	}
	showStatements(call, &out.RootRotationStatements)
	return out, nil
}

// details are the fields that Vault shows inside of connection_details.
var details = []string{
	"connection_url", "username", "username_template", "max_open_connections", "max_idle_connections", "max_connection_lifetime",
	"password_authentication", "disable_escaping", "tls_ca", "tls_certificate", "tls_server_name", "tls_skip_verify", "host", "port", "tls", "write_concern",
}

func configForm(fields map[string]any) {
	inside, ca := map[string]any{}, fields["tls_ca"]
	for _, name := range details {
		if value := fmt.Sprint(fields[name]); value != "" && value != "0" && value != "false" {
			inside[name] = fields[name]
		}
		delete(fields, name)
	}
	for _, secret := range []string{"password", "private_key", "tls_certificate_key"} {
		delete(fields, secret)
	}
	fields["connection_details"] = inside
	fields["root_credentials_rotate_statements"] = fields["root_rotation_statements"]
	delete(fields, "root_rotation_statements")
	if _, overHTTP := fields["verify_connection"]; overHTTP { // see readConfig
		if vaultDetails(inside); ca == noCA {
			inside["ca_cert"] = noCA
		}
	} else {
		delete(fields, "plugin_version")
	}
}

func vaultDetails(inside map[string]any) {
	if seconds, ok := inside["max_connection_lifetime"]; ok {
		inside["max_connection_lifetime"] = fmt.Sprint(seconds, "s")
	}
	if _, redis := inside["host"]; !redis {
		return
	}
	for ours, vaults := range map[string]string{"tls_ca": "ca_cert", "tls_skip_verify": "insecure_tls"} {
		if value, ok := inside[ours]; ok {
			inside[vaults] = value
		}
	}
}

func roleForm(fields map[string]any) {
	if config, _ := fields["credential_config"].(map[string]any); len(config) == 0 {
		delete(fields, "credential_config")
	}
	if fields["connection_details"] == false {
		delete(fields, "connection_details")
	}
	if fields["reassign_owned_to"] == "" {
		delete(fields, "reassign_owned_to")
	}
}

// credentialsForm keeps "database" beside a host, even if it is empty or 0.
func credentialsForm(fields map[string]any) {
	database := fields["database"]
	if withoutEmpty(fields); fields["host"] != nil {
		fields["database"] = database
	}
}
