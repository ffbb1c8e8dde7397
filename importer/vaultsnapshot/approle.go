package vaultsnapshot

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

func (c *Contents) readSecretIDs(m *Mount) {
	// An old role hashes its name as it was typed, which only the index of role IDs has.
	typed, index := map[string]string{}, m.data.sub("role_id/")
	for _, id := range index.names() {
		var role struct{ Name string }
		index.read(id, &role)
		typed[strings.ToLower(role.Name)] = role.Name
	}
	roles := m.data.sub("role/")
	for _, name := range roles.names() {
		var role struct {
			Key       string `json:"hmac_key"`
			Lowercase bool   `json:"lower_case_role_name"`
			Prefix    string `json:"secret_id_prefix"`
		}
		roles.read(name, &role)
		roles.require(name, role.Key != "")
		hashed := name
		if !role.Lowercase {
			hashed = cmp.Or(typed[name], name)
		}
		mac := hmac.New(sha256.New, []byte(role.Key))
		mac.Write([]byte(hashed))
		ids := m.data.sub(fmt.Sprintf("%s%x/", cmp.Or(role.Prefix, "secret_id/"), mac.Sum(nil)))
		for _, sum := range ids.names() {
			if id := readSecretID(ids, sum); id != nil {
				id.Role, id.HmacKey = name, role.Key
				c.add(&conclavev1.ImportItem{Key: m.Path + "/role/" + name + "/secret-id/" + id.Accessor, Mount: m.Path, SecretId: id})
			}
		}
	}
	m.data.account(Obsolete, "secret_id/*", "secret_id_local/*")
}

// readSecretID returns nil for an expired secret ID.
func readSecretID(d directory, name string) *conclavev1.ImportSecretID {
	var s struct {
		Accessor   string    `json:"secret_id_accessor"`
		Uses       uint32    `json:"secret_id_num_uses"`
		OldUses    uint32    `json:"SecretIDNumUses"`
		Created    time.Time `json:"creation_time"`
		Expires    time.Time `json:"expiration_time"`
		CIDRs      []string  `json:"cidr_list"`
		TokenCIDRs []string  `json:"token_cidr_list"`
		Metadata   map[string]string
	}
	d.read(name, &s)
	sum, err := hex.DecodeString(name)
	if d.require(name, err == nil && s.Accessor != ""); d.expired(s.Expires) {
		return nil
	}
	d.mark(Imported, name)
	return &conclavev1.ImportSecretID{
		Hmac: sum, Accessor: s.Accessor, Created: unix(s.Created), Expires: unix(s.Expires), Uses: cmp.Or(s.Uses, s.OldUses),
		Cidrs: s.CIDRs, TokenCidrs: s.TokenCIDRs, Metadata: s.Metadata,
	}
}
