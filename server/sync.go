package server

import (
	"path/filepath"

	"github.com/conclave-secrets/conclave/lifecycle/secretsync"
)

// SyncTokenFile lets the [syncs](../secrets/sync.md#credentials) of the root namespace authenticate
// with a federated token on this node. Give every node the same blocks.
type SyncTokenFile struct {
	// Name is the value of a sync's `token_file`.
	Name string `hcl:"name,label"`
	// Path is the absolute path of the token, such as that of a projected service account token.
	Path string `hcl:"path"`
	// Hosts are the hosts, with any port, that such a sync may name in `url` and `login_url`. A key
	// vault must be listed. Default: none, which allows only the public endpoints of AWS.
	Hosts []string `hcl:"hosts,optional"`
}

func (c *Config) checkSyncTokenFiles(add func(format string, args ...any)) {
	if len(c.syncTokenFiles()) < len(c.SyncTokenFiles) {
		add("two sync_token_file blocks have the same name")
	}
	for _, f := range c.SyncTokenFiles {
		if !filepath.IsAbs(f.Path) {
			add("sync_token_file %q: path must be an absolute path", f.Name)
		}
	}
}

func (c *Config) syncTokenFiles() map[string]secretsync.TokenFile {
	files := map[string]secretsync.TokenFile{}
	for _, f := range c.SyncTokenFiles {
		files[f.Name] = secretsync.TokenFile{Path: f.Path, Hosts: f.Hosts}
	}
	return files
}
