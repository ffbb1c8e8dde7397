//go:build linux

package adopt

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// Changed reports whether the command has changed this server or the cluster.
func (h *Host) Changed() bool { return h.changed }

// addShared adds the adopted secrets that the app refers to. A server can read them, but cannot
// list their directories.
func (p *Plan) addShared(ctx context.Context) error {
	h, c := p.host, p.catalog
	if !c.hasApp {
		return fmt.Errorf("this server cannot read the secrets of %s; have a team admin run `%s`", h.app(), advice.For(h.Service, h.Environment, "").Command("env check"))
	}
	config, err := h.Cluster.KV(c.mount).Get(ctx, h.app()+"/config")
	if errors.Is(err, client.ErrNotFound) {
		return nil
	} else if err != nil {
		return err
	}
	for _, text := range slices.Sorted(maps.Values(config.References())) {
		parts, _ := reference.Parse(text)
		for _, target := range parts {
			mount, rest, own := strings.Cut(target.Path, "/"+path.Dir(h.Service)+"/")
			at := location{mount, path.Dir(h.Service) + "/" + rest}
			if !own || slices.ContainsFunc(c.entries, func(e *entry) bool { return e.location == at }) {
				continue
			}
			if s, err := h.read(ctx, at); err == nil { // other targets are not adopted secrets
				c.entries = append(c.entries, &entry{secret: s})
			}
		}
	}
	return nil
}

// checkStored fails if a plan without a login would have to write a secret.
func (p *Plan) checkStored() error {
	for _, c := range p.taken() {
		for _, s := range c.secrets {
			if s.version == 0 {
				return fmt.Errorf("%q has a credential that the app has not stored (%s); adopt it once with a team admin's --login, or use --exclude", c.path, s)
			}
		}
	}
	if p.agentless() && !p.Empty() {
		return errors.New("no file can be adopted, and only a team admin can record this server's plaintext files; repeat the command with --login")
	}
	return nil
}

// expose records that the current version was in plaintext. A server cannot mark a secret, so its
// journal keeps the fact for the next login, and status reports it.
func (h *Host) expose(ctx context.Context, s *secret) error {
	if !h.AsServer {
		return h.mark(ctx, s, exposedAt(s.version, s.created))
	}
	if s.number(exposedKey) < s.version {
		h.journal.Exposed = distinct(h.journal.Exposed, []location{s.location})
	}
	return nil
}
