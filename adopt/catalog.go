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
)

// catalog has the team's adopted secrets that the person can read, and those of a plan.
type catalog struct {
	// mount is that of the app, which may not exist yet.
	mount   string
	hasApp  bool
	taken   map[string]bool
	entries []*entry
	// leftovers name the records of plaintext files.
	leftovers []location
}

// entry is a secret whose values are read only when they have to be compared.
type entry struct {
	*secret
	values map[uint32]string
}

func (h *Host) catalog(ctx context.Context) (*catalog, error) {
	c := &catalog{taken: map[string]bool{"config": true}}
	services, err := h.Cluster.Services(ctx, "")
	if err != nil {
		return nil, err
	}
	for _, service := range services {
		for _, e := range service.Environments {
			if !within(e.Path, path.Dir(h.Service)) {
				continue
			}
			own := path.Dir(e.Path) == h.app()
			if own {
				c.mount, c.hasApp = e.Mount, true
			}
			err := c.list(ctx, h.Cluster, location{e.Mount, e.Path}, own)
			if err != nil && !errors.Is(err, client.ErrNotFound) && (own || !errors.Is(err, client.ErrDenied)) {
				return nil, err
			}
		}
	}
	return c, nil
}

func (c *catalog) list(ctx context.Context, cluster *client.Client, config location, own bool) error {
	kv := cluster.KV(config.Mount)
	for e, err := range kv.List(ctx, config.app()) {
		if err != nil {
			return err
		}
		if strings.HasSuffix(e.Name, leftoverSuffix) && !e.Deleted {
			c.leftovers = append(c.leftovers, location{config.Mount, config.app() + "/" + e.Name})
		}
		if c.taken[e.Name] = c.taken[e.Name] || own; e.Deleted || e.Name == "config" || e.Name != slug(e.Name) {
			continue
		}
		d, err := kv.Describe(ctx, config.app()+"/"+e.Name)
		if err != nil && !errors.Is(err, client.ErrDenied) && !errors.Is(err, client.ErrNotFound) {
			return err
		}
		if err == nil && d.Custom[fieldKey] != "" {
			s := &secret{location: location{config.Mount, d.Path}, account: accountIn(d.Custom), whole: d.Custom[wholeKey] != "", custom: d.Custom}
			c.entries = append(c.entries, &entry{secret: s})
		}
	}
	return nil
}

// had reports whether any version of a secret has the value.
func (h *Host) had(ctx context.Context, e *entry, value string) (bool, error) {
	if e.values == nil {
		err := h.refresh(ctx, e.secret)
		if err == nil {
			e.values, err = h.history(ctx, e.secret)
		}
		// Somebody can have purged the secret since it was listed.
		if errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrDenied) && e.app() != h.app() {
			e.values = map[uint32]string{}
		} else if err != nil {
			return false, err
		}
	}
	return slices.Contains(slices.Collect(maps.Values(e.values)), value), nil
}

// resolve returns the secret for a value that was found: an existing one, or else found with a free
// name.
func (p *Plan) resolve(ctx context.Context, found *secret, name string) (*secret, error) {
	h, c := p.host, p.catalog
	if name = slug(name); name == "" || distinctive(found.value) && strings.Contains(name, slug(found.value)) {
		name = string(found.class)
	}
	for len(name) > 40 && strings.Contains(name, "-") {
		_, name, _ = strings.Cut(name, "-")
	}
	base := strings.Trim(name[max(0, len(name)-40):], "-")
	var namesakes []location
	for _, e := range c.entries {
		if !e.sameAccount(found, h.name) || e.whole != found.whole {
			continue
		}
		same, err := h.had(ctx, e, found.value)
		switch here := path.Base(e.app()) == h.Environment; {
		case err != nil:
			return nil, err
		case same && here && e.purpose != found.purpose && found.account == nil && !issued(ctx, found.value):
			namesakes = append(namesakes, e.location)
		case same && here:
			if e.app() != h.app() {
				p.note("%s gets read access to %s.", h.Service, e.location)
			}
			if e.value != found.value {
				p.note("This server has an earlier version of %s, and gets the current one.", e.name())
			}
			return e.secret, nil
		case same:
			p.note("%s, of another environment, has one of these values. It is not linked; give each environment its own credential.", e.location)
		case here && found.account != nil:
			p.note("%s has different passwords, which are stored separately.", found.account)
		}
	}
	name = base
	for n := 2; c.taken[name]; n++ {
		name = fmt.Sprintf("%s-%d", base, n)
	}
	for _, other := range namesakes {
		p.note("%s has the same value as %s, but nothing shows that they are one credential. They are separate secrets; replace each.", name, other.Path)
	}
	c.taken[name], found.location = true, location{c.mount, h.app() + "/" + name}
	c.entries = append(c.entries, &entry{found, map[uint32]string{0: found.value}})
	return found, nil
}
