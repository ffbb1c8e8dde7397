package vaultimport

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/importer/vaultsnapshot"
)

var (
	issuerFields = []string{
		"usage", "leaf_not_after_behavior", "manual_chain", "revocation_signature_algorithm", "issuing_certificates",
		"crl_distribution_points", "delta_crl_distribution_points", "ocsp_servers", "enable_aia_url_templating",
	}
	defaultFields = []string{"default", "default_follows_latest_issuer"}
)

// issuerSettings copies the settings of the imported issuers, and which issuer and key are the
// defaults.
func (i *importer) issuerSettings(ctx context.Context, m *vaultsnapshot.Mount) error {
	if m.Type != "pki" {
		return nil
	}
	for _, id := range m.Issuers {
		path := m.Path + "/issuer/" + id
		if !i.authorities[path] {
			i.met.Store(path, behind)
			continue
		}
		theirs, err := i.allFields(ctx, path)
		if err != nil {
			return err
		}
		maps.DeleteFunc(theirs, func(name string, value json.RawMessage) bool {
			return name != "issuer_name" && !slices.Contains(issuerFields, name) || string(value) == "null"
		})
		it := item{kind: "settings", path: path, form: issuerForm, source: theirs, exists: owned(i.ledger.get(path)), opaque: true, write: i.writing(path, theirs)}
		if became, err := i.reconcile(ctx, it); err != nil {
			return err
		} else if became == behind && !it.exists {
			i.incomplete() // the issuer lacks its restrictions
		}
	}
	if err := i.defaultOf(ctx, m.Path, "issuer"); err != nil {
		return err
	}
	return i.defaultOf(ctx, m.Path, "key")
}

// defaultOf selects the source's default issuer or key, unless the cluster's default is its own.
func (i *importer) defaultOf(ctx context.Context, mount, kind string) error {
	path := mount + "/config/" + kind + "s"
	imported := func(fields object) bool {
		return i.authorities[mount+"/"+kind+"/"+strings.Trim(string(fields["default"]), `"`)]
	}
	theirs, err := i.allFields(ctx, path)
	if err != nil || !imported(theirs) {
		return err
	}
	ours, err := i.ourFields(ctx, path)
	if err != nil {
		return err
	}
	// A mount makes its first issuer and key the defaults, which is nobody's choice.
	r := i.ledger.get(path)
	chosen := chosenOf(ours)["default"] != nil && (!imported(ours) || owned(r) && !r.Pending)
	_, err = i.reconcile(ctx, item{
		kind: "settings", path: path, form: issuerForm, source: theirs, exists: chosen, write: i.writing(path, theirs),
		equal: same(encode(ours), encode(chosenOf(maps.Clone(theirs)))),
	})
	return err
}
