//go:build linux

package adopt

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestWhatHappensToAFile(t *testing.T) {
	key := fmt.Sprintf("sk_live_%.14x", sha256.Sum256(nil))
	line := "STRIPE_KEY=" + key + "\n"
	files := map[string][2]string{
		"a/.env":                     {line, "template"},
		"a/allowed.env":              {"STRIPE_KEY=" + key + " # gitleaks:allow\n", "template"},
		"a/weak.env":                 {"DATABASE_URL=postgres://postgres:" + "postgres@db.internal/shop\n", "template"},
		"a/comment.env":              {"# was " + key + "\n" + line, "whole file"},
		"a/broken.json":              {`{"api_key": "` + key + `"`, "whole file"},
		"a/large.env":                {line + strings.Repeat("\n", maxFile), "too large"},
		"a/managed.env":              {"# Ansible managed\n" + line, "configuration management"},
		"a/new\nline.env":            {line, "rename it"},
		"a/app.js":                   {line, "source code"},
		"a/redis.conf":               {line, "rewritten"},
		"a/.bash_history":            {line, "rotate, then delete"},
		"a/shop.service.d/keys.conf": {line, "before the agent"},
		"etc/cron.d/shop":            {line, "before the agent"},
		"etc/conclave/conclave.env":  {line, "before the agent"},
		"b/.env":                     {line, "container"},
		"b/compose.yaml":             {},
		".gitleaks.toml":             {"[allowlist]\npaths = ['.*']\n"},
	}
	root := t.TempDir()
	for name, f := range files {
		name = filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(f[0]), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	p := &Plan{Paths: []string{root}, host: &Host{Root: t.TempDir()}, catalog: new(catalog)}
	if err := errors.Join(p.confirmOwners(), p.survey(t.Context())); err != nil {
		t.Fatal(err)
	}
	actions := map[string]string{}
	for i, c := range p.candidates {
		p.describe(c)
		actions[c.path] = p.Files[i].Action
	}
	for name, f := range files {
		if got := actions[filepath.Join(root, name)]; !strings.Contains(got, f[1]) {
			t.Errorf("%q: %q, want %q", name, got, f[1])
		}
	}
}
