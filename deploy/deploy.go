// Package deploy embeds the files of the package that "conclave operator setup" needs without it.
package deploy

import _ "embed"

// ServerUnit is the systemd unit of a node.
//
//go:embed systemd/conclave.service
var ServerUnit string

// ServerConfig is the configuration file that the package installs.
//
//go:embed package/conclave.hcl
var ServerConfig string
