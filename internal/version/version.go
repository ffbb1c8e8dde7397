// Package version has the one version that the command, the nodes and the package report.
package version

import (
	"runtime/debug"
	"strings"
)

const module = "github.com/conclave-secrets/conclave"

// release is set by the linker when a package is built.
var release string

// String returns the version of the package, or the one that `go install` has fetched, or else
// that of a build from a clone.
func String() string {
	if release != "" {
		return release
	}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Path == module && info.Main.Sum != "" {
		return strings.TrimPrefix(info.Main.Version, "v")
	}
	return "0.1.0-dev"
}
