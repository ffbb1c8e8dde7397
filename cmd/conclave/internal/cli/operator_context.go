package cli

import (
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

// OperatorContextOf names the context for the certificate of an invited operator. It keeps the
// certificates of several clusters apart.
func OperatorContextOf(name string) string {
	switch {
	case name == "" || name == "default":
		return "ops"
	case filepath.IsAbs(name):
		return strings.TrimSuffix(name, ".json") + "-ops.json"
	}
	return name + "-ops"
}

// HasOperatorContext reports whether that context has an operator certificate for the cluster of
// login, which is the configuration of the context name.
func HasOperatorContext(name string, login client.Config) bool {
	config, _ := client.ReadContext(OperatorContextOf(name))
	leaf := operatorCertificate(config.Certificate)
	if leaf == nil {
		return false
	}
	who, _ := ca.Identify(leaf)
	return who.Cluster == login.Cluster
}

// OwnOperatorContext returns the context with which the caller acts as an operator, or "".
func OwnOperatorContext(c *cobra.Command) string {
	if config, _ := Config(c); HasOperatorContext(ContextName(c), config) {
		return OperatorContextOf(ContextName(c))
	}
	return ""
}
