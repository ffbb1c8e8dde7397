package server

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/conclave-secrets/conclave/core/operate/seals"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/seal"
	"github.com/conclave-secrets/conclave/seal/awskms"
	"github.com/conclave-secrets/conclave/seal/azurekeyvault"
	"github.com/conclave-secrets/conclave/seal/gcpckms"
	"github.com/conclave-secrets/conclave/seal/keyfile"
	"github.com/conclave-secrets/conclave/seal/pkcs11"
	"github.com/conclave-secrets/conclave/seal/program"
	"github.com/conclave-secrets/conclave/seal/transit"
)

// Seal says how a node reaches a seal. It has no effect until the key holders approve it.
type Seal struct {
	// Type is the label of the block.
	Type string `hcl:"type,label"`
	// Name is the name of the [seal](../operate/auto-unseal.md), which must be the same on all
	// nodes. The types are `file`, `transit`, `awskms`, `azurekeyvault`, `gcpckms`, `exec` and
	// `pkcs11`. Default: the type.
	Name string `hcl:"name,optional"`
	// Path is the key file of a `file` seal. It must be outside `data_dir`. Default: none.
	Path string `hcl:"path,optional"`
	// Address is the URL of the server of a `transit` seal. Default: none.
	Address string `hcl:"address,optional"`
	// Namespace is the namespace of a `transit` seal. Default: the root namespace.
	Namespace string `hcl:"namespace,optional"`
	// MountPath is the path of the engine of a `transit` seal. Default: `"transit"`.
	MountPath string `hcl:"mount_path,optional"`
	// KeyName is the key of a `transit` or `azurekeyvault` seal. Default: none.
	KeyName string `hcl:"key_name,optional"`
	// TokenFile is the file with the token of a `transit` seal. Default: none, which logs in with
	// `tls_client_cert`.
	TokenFile string `hcl:"token_file,optional"`
	// CertAuthPath is the path of the auth method at which a `transit` seal logs in. Default:
	// `"cert"`.
	CertAuthPath string `hcl:"cert_auth_path,optional"`
	// TLSCACert is a PEM file with the CA certificates that verify the service of a `transit`,
	// `awskms`, `azurekeyvault` or `gcpckms` seal. Default: the system CAs.
	TLSCACert string `hcl:"tls_ca_cert,optional"`
	// TLSClientCert is a PEM file with the client certificate of a `transit` seal. Default: none.
	TLSClientCert string `hcl:"tls_client_cert,optional"`
	// TLSClientKey is a PEM file with the key of that certificate. Default: none.
	TLSClientKey string `hcl:"tls_client_key,optional"`
	// TLSServerName is the name that the server certificate of a `transit` seal must have. Default:
	// the host of `address`.
	TLSServerName string `hcl:"tls_server_name,optional"`
	// Region is the region of an `awskms` seal, or the location of the key ring of a `gcpckms`
	// seal. Default: none.
	Region string `hcl:"region,optional"`
	// KMSKeyID is the ID, alias or ARN of the key of an `awskms` seal. Default: none.
	KMSKeyID string `hcl:"kms_key_id,optional"`
	// Endpoint is the URL of AWS KMS or Google Cloud KMS, such as a VPC endpoint. Default: the
	// public endpoint.
	Endpoint string `hcl:"endpoint,optional"`
	// CredentialsFile is an AWS credentials file with the profile `default`, or the JSON
	// credentials of a `gcpckms` seal. Default: none.
	CredentialsFile string `hcl:"credentials_file,optional"`
	// Identity selects the node's own cloud identity: `instance`, `web_identity`, `container` or
	// `environment` for `awskms`, `instance` for `gcpckms`, and `managed` or `workload` for
	// `azurekeyvault`. Default: none.
	Identity string `hcl:"identity,optional"`
	// VaultURL is the URL of the key vault or managed HSM of an `azurekeyvault` seal. Default:
	// none.
	VaultURL string `hcl:"vault_url,optional"`
	// TenantID is the Microsoft Entra tenant of an `azurekeyvault` seal. Default: none.
	TenantID string `hcl:"tenant_id,optional"`
	// ClientID is the application or user-assigned identity of an `azurekeyvault` seal. Default:
	// none.
	ClientID string `hcl:"client_id,optional"`
	// ClientSecretFile is the file with the secret of that application. Default: none.
	ClientSecretFile string `hcl:"client_secret_file,optional"`
	// AuthorityURL is the login service of a national Azure cloud. Default: that of the public
	// cloud.
	AuthorityURL string `hcl:"authority_url,optional"`
	// Project is the Google Cloud project of a `gcpckms` seal. Default: none.
	Project string `hcl:"project,optional"`
	// KeyRing is the key ring of a `gcpckms` seal. Default: none.
	KeyRing string `hcl:"key_ring,optional"`
	// CryptoKey is the name of the key of a `gcpckms` seal. Default: none.
	CryptoKey string `hcl:"crypto_key,optional"`
	// Command is the absolute path and the arguments of the program of an `exec` seal. Default:
	// none.
	Command []string `hcl:"command,optional"`
	// Lib is the vendor's library of a `pkcs11` seal. Default: none.
	Lib string `hcl:"lib,optional"`
	// TokenLabel is the label of the token of a `pkcs11` seal. Default: none.
	TokenLabel string `hcl:"token_label,optional"`
	// KeyLabel is the label of the AES key of a `pkcs11` seal. Default: none.
	KeyLabel string `hcl:"key_label,optional"`
	// PINFile is the file with the user PIN of a `pkcs11` seal. Default: none.
	PINFile string `hcl:"pin_file,optional"`
	// Helper is the path of `conclave-pkcs11`. Default: in the directory of `conclave`.
	Helper string `hcl:"helper,optional"`
}

// sealType describes the settings of a type. A new type is a directory below seal/ and an entry in
// sealTypes.
type sealType struct {
	required, optional string
	// oneOf are the sources of credentials, and identities the values of the setting identity.
	oneOf      string
	identities []string
	build      func(b *Seal, dataDir string) seal.Wrapper
}

var sealTypes = map[string]sealType{
	"file": {required: "path", build: func(b *Seal, dataDir string) seal.Wrapper { return keyfile.Seal{Path: b.Path, DataDir: dataDir} }},
	"transit": {
		required: "address key_name", optional: "namespace mount_path token_file cert_auth_path tls_ca_cert tls_client_cert tls_client_key tls_server_name",
		build: func(b *Seal, _ string) seal.Wrapper {
			return transit.Seal{
				Address: b.Address, Namespace: b.Namespace, Mount: cmp.Or(strings.Trim(b.MountPath, "/"), "transit"), KeyName: b.KeyName,
				TLS: b.tls(), TokenFile: b.TokenFile, CertAuthPath: cmp.Or(b.CertAuthPath, "cert"),
			}
		},
	},
	"awskms": {
		required: "region kms_key_id", optional: "endpoint tls_ca_cert", oneOf: "identity credentials_file", identities: awskms.Identities,
		build: func(b *Seal, _ string) seal.Wrapper {
			return awskms.Seal{
				KeyID: b.KMSKeyID, Region: b.Region, Endpoint: b.Endpoint, TLS: b.tls(), CredentialsFile: b.CredentialsFile, Identity: b.Identity, Getenv: os.Getenv,
			}
		},
	},
	"azurekeyvault": {
		required: "vault_url key_name", optional: "tenant_id client_id authority_url tls_ca_cert", oneOf: "identity client_secret_file", identities: azurekeyvault.Identities,
		build: func(b *Seal, _ string) seal.Wrapper {
			return azurekeyvault.Seal{
				VaultURL: b.VaultURL, KeyName: b.KeyName, TLS: b.tls(), Authority: b.AuthorityURL, TenantID: b.TenantID, ClientID: b.ClientID,
				ClientSecretFile: b.ClientSecretFile, Identity: b.Identity, Metadata: cloud.Direct(), Getenv: os.Getenv,
			}
		},
	},
	"gcpckms": {
		required: "project region key_ring crypto_key", optional: "endpoint tls_ca_cert", oneOf: "identity credentials_file", identities: gcpckms.Identities,
		build: func(b *Seal, _ string) seal.Wrapper {
			return gcpckms.Seal{
				Project: b.Project, Region: b.Region, KeyRing: b.KeyRing, CryptoKey: b.CryptoKey, Endpoint: b.Endpoint, TLS: b.tls(),
				CredentialsFile: b.CredentialsFile, MetadataHost: os.Getenv("GCE_METADATA_HOST"),
			}
		},
	},
	"exec": {required: "command", build: func(b *Seal, _ string) seal.Wrapper { return program.Seal{Command: b.Command} }},
	"pkcs11": {
		required: "lib token_label key_label pin_file", optional: "helper",
		build: func(b *Seal, _ string) seal.Wrapper {
			self, _ := os.Executable() // without it the helper is not found, and the error names the path
			helper := cmp.Or(b.Helper, filepath.Join("/", filepath.Dir(self), "conclave-pkcs11"))
			return pkcs11.Seal{Helper: helper, Library: b.Lib, TokenLabel: b.TokenLabel, KeyLabel: b.KeyLabel, PINFile: b.PINFile}
		},
	},
}

func (b *Seal) tls() cloud.TLSFiles {
	return cloud.TLSFiles{CA: b.TLSCACert, Certificate: b.TLSClientCert, Key: b.TLSClientKey, ServerName: b.TLSServerName}
}

var (
	sealPaths = strings.Fields("path token_file tls_ca_cert tls_client_cert tls_client_key credentials_file client_secret_file command lib pin_file helper")
	sealURLs  = strings.Fields("address endpoint vault_url authority_url")
	awsRegion = lazyregexp.New(`^[a-z0-9-]*$`)
)

// settings returns the settings of a block that are set. A list stands for its first element.
func (b *Seal) settings() (names []string, values map[string]string) {
	values = map[string]string{}
	for field, value := range reflect.ValueOf(b).Elem().Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("hcl"), ",")
		if value.Len() == 0 || name == "type" || name == "name" {
			continue
		}
		if value.Kind() == reflect.Slice {
			value = value.Index(0)
		}
		names, values[name] = append(names, name), value.String()
	}
	return names, values
}

// check returns the problems of a block. It opens no file and no connection: a seal that is down
// must not keep the node from starting.
func (b *Seal) check(c *Config) (problems []string) {
	add := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	t, known := sealTypes[b.Type]
	if !known {
		return []string{"the type must be file, transit, awskms, azurekeyvault, gcpckms, exec or pkcs11"}
	}
	names, values := b.settings()
	for _, name := range names {
		switch value, isPath := values[name], slices.Contains(sealPaths, name); {
		case !slices.Contains(strings.Fields(t.required+" "+t.optional+" "+t.oneOf), name):
			add("%s is not a setting of the type %s", name, b.Type)
		case isPath && !filepath.IsAbs(value):
			add("%s must be an absolute path", name)
		case isPath && isWithin(c.DataDir, value):
			add("%s must be outside data_dir, or every copy of the data would include it", name)
		case isPath && c.AuditSinkDir != "" && isWithin(c.AuditSinkDir, value):
			add("%s must be outside audit_sink_dir, where a sink of the API could write to it", name)
		case slices.Contains(sealURLs, name) && cloud.CheckURL(value) != nil:
			add("%s %v", name, cloud.CheckURL(value))
		case name == "identity" && !slices.Contains(t.identities, value):
			add("identity must be one of: %s", strings.Join(t.identities, ", "))
		}
	}
	for name := range strings.FieldsSeq(t.required) {
		if !slices.Contains(names, name) {
			add("%s is required", name)
		}
	}
	if first, second, ok := strings.Cut(t.oneOf, " "); ok && (values[first] == "") == (values[second] == "") {
		add("set either %s or %s", first, second)
	}
	switch {
	case b.Type == "transit" && (b.TLSClientCert == "") != (b.TLSClientKey == ""):
		add("tls_client_cert and tls_client_key must be set together")
	case b.Type == "transit" && b.TokenFile == "" && b.TLSClientCert == "":
		add("set token_file, or tls_client_cert to log in with a certificate")
	case b.ClientSecretFile != "" && (b.TenantID == "" || b.ClientID == ""):
		add("client_secret_file requires tenant_id and client_id")
	case strings.Contains(b.Project+b.KeyRing+b.CryptoKey, "/"):
		add("project, key_ring and crypto_key must be short names, without slashes")
	case !awsRegion.MatchString(b.Region):
		add("region must be the code of a region, such as eu-west-1")
	}
	return problems
}

// checkSeals returns the seals of the configuration, and all problems with them.
func (c *Config) checkSeals() (all map[string]seals.Configured, problems []error) {
	all = map[string]seals.Configured{}
	for i := range c.Seals {
		b := &c.Seals[i]
		name, found := cmp.Or(b.Name, b.Type), b.check(c)
		if _, twice := all[name]; twice {
			found = append(found, "another seal has the same name; set name")
		}
		if err := seals.CheckName(name); err != nil {
			found = append(found, err.Error())
		}
		for _, problem := range found {
			problems = append(problems, fmt.Errorf("seal %q: %s", name, problem))
		}
		if all[name] = (seals.Configured{}); len(found) == 0 {
			all[name] = seals.Configured{Type: b.Type, Wrapper: sealTypes[b.Type].build(b, c.DataDir)}
		}
	}
	return all, problems
}

func (c *Config) sealsDir() string { return filepath.Join(c.DataDir, "seals") }

// sealsConfig reads the configuration file again for each use of a seal. So a new seal needs no
// restart, and a check proves what a restart would find.
func (c *Config) sealsConfig() seals.Config {
	var mu sync.Mutex
	valid := c.seals
	info, err := os.Stat(c.file)
	reread := err == nil && info.Mode().IsRegular() // not a pipe, nor a Config that a program has built
	return seals.Config{Dir: c.sealsDir(), Load: func() (map[string]seals.Configured, error) {
		mu.Lock()
		defer mu.Unlock()
		if !reread {
			return valid, nil
		}
		current, err := ReadConfig(c.file)
		if err == nil {
			valid = current.seals
		}
		return valid, err
	}}
}
