package breakglass

import (
	"cmp"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/lifecycle/servers"
)

// findCaches adds the caches of selected callers, and those that contain a target. It can be
// repeated after more secrets were found.
func (f *search) findCaches(in *space) error {
	warning, err := servers.Unrecorded(in.View, f.now)
	if warning != "" && f.scope.Covers(in.View) {
		f.cacheWarnings = append(f.cacheWarnings, warning)
	}
	all, failure := servers.Caches(in.View, f.now)
	if err = cmp.Or(err, failure); err != nil || len(all) == 0 {
		return err
	}
	if f.has(order.Lock, order.Seal) && f.scope.Covers(in.View) {
		f.cacheWarnings = append(f.cacheWarnings, "Servers and laptops with a cache can still start while the cluster is sealed or unreachable.")
	}
	f.targets = slices.DeleteFunc(f.targets, func(t *target) bool { return t.Shown.Kind == kindCache && t.Namespace == in.Namespace() })
	targets := keysOf(f.targets)
	for _, c := range all {
		selected, err := f.wasSelected(c.Who.Id, c.Who)
		if err != nil {
			return err
		}
		selected = selected && f.has(order.Revoke, order.Disable, order.Quarantine, order.Rotate)
		versions := map[string]uint32{}
		for secret, cached := range c.Secrets {
			if x := in.Index(secret); x != nil && targets[in.Key(secret)] {
				versions[secret] = x.Version
			} else if selected {
				versions[secret] = cached.Highest
			}
		}
		if len(versions) > 0 {
			t := f.add(in, kindCache, c.Record, c.App()+"/"+c.Cache.Holder, c.Cache.Host)
			t.Versions, t.HolderSelected, t.Expires = versions, selected, c.Cache.Expires.Seconds
			t.Shown.Detail = cacheDetail(t)
		}
	}
	return nil
}

func cacheDetail(t *target) string {
	return t.Shown.Name + " may start from its encrypted cache until " + span.Date(time.Unix(t.Expires, 0))
}

// followCache returns the status of a cache. The reports of a selected holder prove nothing.
func (s *Store) followCache(e *entry, tx *state.Tx, t *target) (status, detail string, err error) {
	if e.marking {
		return order.Waiting, t.Shown.Detail, nil
	}
	reads := tx.View.Begin(false) // a check-in must not fail the commit of a page
	c, err := servers.LoadCache(reads, t.Record)
	if err != nil {
		return "", "", err
	}
	dead, onlyStated, replaced := true, false, !t.HolderSelected
	for secret, version := range t.Versions {
		item, err := s.Inventory.FindKey(reads, e.now, secret)
		sound := err == nil && item != nil && item.Compromised == nil
		rotated := sound && version == 0 && item.Kind != engine.KindSecret && item.Made.Unix() >= e.Activated
		if rotated && !item.Alternates {
			continue
		}
		if sound {
			value, _ := inventory.StatusOf(reads, e.now, item, version, "") // its validity is then unknown
			if value.Validity == inventory.ProvenRevoked {
				continue
			}
			if value.Validity == inventory.StatedRevoked {
				onlyStated = true
				continue
			}
		}
		cached := c.Secrets[secret]
		// A version between the selected one and the newest can still have the leaked field.
		newest := sound && cached.GetLowest() > version && cached.Lowest >= tx.View.Index(secret).Version
		dead, replaced = false, replaced && (cached == nil || newest || rotated && c.Cache.CheckedIn.AsTime().After(item.Made))
	}
	switch t.Expires = max(t.Expires, c.Cache.GetExpires().GetSeconds()); {
	case dead && onlyStated:
		return order.Done, "according to retired_version, the cached values no longer work; this is not verified", nil
	case dead:
		return order.Done, "the cached values no longer work", nil
	case t.Expires <= state.VerifiedTime(tx.View, e.now).Unix():
		return order.Done, "expired; a copy of the cache and its key still reveals the values", nil
	case replaced:
		return order.Done, "its holder has replaced or deleted the cached values", nil
	case e.AcceptedBy != "":
		return order.Accepted, cacheDetail(t) + "; accepted by " + e.AcceptedBy, nil
	}
	e.residualUntil(t, time.Unix(t.Expires, 0))
	return order.Residual, cacheDetail(t), nil
}
