package vaultimport

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
)

// profileLabels returns the labels that the cluster will require in a new mount. Only an operator
// in the root namespace can read the profile, so it returns none for other callers.
func (i *importer) profileLabels(ctx context.Context) []string {
	var profile struct{ Name string }
	data, err := i.to.Call(ctx, "read", "sys/profile", nil)
	if err != nil || json.Unmarshal(data, &profile) != nil || profile.Name == "" {
		return nil
	}
	return []string{"class", "owner", "environment"}
}

// adviseOnLabels reports how to import the items that a mount has rejected for missing labels.
func (i *importer) adviseOnLabels(ctx context.Context, mount string) {
	required := i.missingLabels
	if required == nil {
		return
	}
	i.missingLabels = nil
	if labels, err := i.to.MountLabels(ctx, mount); err == nil { // a dry run has not created the mount
		required = labels.Required
	}
	i.left(mount, "the mount requires labels, and Vault has none: once the mount exists, run `conclave mount labels %[1]s --require ''`, "+
		"import again, and then run `conclave mount labels %[1]s --require %[2]s`", mount, strings.Join(required, ","))
}

// requiredLabels returns the labels that the run's new items need. A run with a ledger needs none.
func (i *importer) requiredLabels(ctx context.Context, path string, theirs, ours mount) []string {
	required := ours.Required
	if hasLabels := theirs.version() == "2" || !slices.Contains([]string{"kv", "generic", "totp"}, theirs.Type); ours.Type == "" && hasLabels {
		required = i.profileLabels(ctx)
	}
	if i.ledger == nil || len(required) == 0 {
		return required
	}
	i.remark(path, "items from Vault are unlabeled, and new ones need %s: if Vault clients create items here, run `conclave mount labels %s --require ''`", strings.Join(required, ", "), path)
	return nil
}
