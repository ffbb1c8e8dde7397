package quota

import (
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// quotaPath returns the canonical form of a quota's path. A quota applies to everything below its
// path, so a trailing star adds nothing.
func quotaPath(path string) string {
	path = strings.Trim(path, "/")
	if path == "*" {
		return ""
	}
	return strings.TrimSuffix(path, "/*")
}

// The prefixes of the keys of QuotaTable.WrittenPaths.
const rateLimits, leaseCounts = "rate-limit/", "lease-count/"

// notePath records how the path of the request's quota was written. Terraform replaces a quota
// whose path reads back in another form.
func notePath(call *engine.Call, table *peerv1.QuotaTable, kind, written string) {
	delete(table.WrittenPaths, kind+call.Path)
	if extra := len(written) - len(quotaPath(written)); extra == 0 || extra > len("//*/") { // any number of slashes is accepted, but not stored
		return
	}
	if table.WrittenPaths == nil {
		table.WrittenPaths = map[string]string{}
	}
	table.WrittenPaths[kind+call.Path] = written
}

// shownPath returns the path as written over HTTP, unless a node of an earlier release has changed
// it since.
func shownPath(call *engine.Call, table *peerv1.QuotaTable, kind, path string) string {
	if written, ok := table.WrittenPaths[kind+call.Path]; ok && call.VaultAPI && quotaPath(written) == path {
		return written
	}
	return path
}
