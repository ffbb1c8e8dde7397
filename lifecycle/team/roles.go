package team

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/internal/reference"
)

var levels = []string{teams.Viewer, teams.Developer, teams.Admin}

// rank is -1 for no role.
func rank(level string) int { return slices.Index(levels, level) }

// below returns the next lower level, or "".
func below(level string) string {
	if rank(level) <= 0 {
		return ""
	}
	return levels[rank(level)-1]
}

// role is a level of access to one environment.
type role struct {
	generated
	name, environment, level string
}

// roles returns the roles of each environment, the lowest first, and then its limited roles.
func (t *team) roles(environments ...string) (all []role) {
	names := slices.Sorted(maps.Keys(t.generated))
	for _, environment := range environments {
		for _, level := range levels {
			name := teams.RoleName(t.name, environment, level)
			all = append(all, role{t.generated[name], name, environment, level})
		}
		for _, name := range names {
			if g := t.generated[name]; g.Limited() && strings.HasPrefix(name, teams.RoleName(t.name, environment, "")) {
				all = append(all, role{g, name, environment, strings.Split(name, ".")[3]})
			}
		}
	}
	return all
}

// rules have the capabilities that each level adds. Labeled rules also require the environment
// label. No path is MOUNT/metadata/TEAM/*, which would take precedence over those with a "+".
var rules = []struct {
	path    string
	labeled bool
	adds    [3]string
}{
	{"MOUNT/data/TEAM/+/ENV/*", true, [3]string{"read", "create update patch delete"}},
	{"MOUNT/metadata/TEAM/+/ENV/*", true, [3]string{"read list scan", "", "create update patch delete"}},
	{"MOUNT/metadata/TEAM/+/ENV", true, [3]string{"list scan"}},
	{"MOUNT/metadata/TEAM/+", true, [3]string{"list scan"}},
	{"MOUNT/metadata/TEAM", true, [3]string{"list scan"}},
	{"MOUNT/search/TEAM/*", true, [3]string{"list"}},
	{"MOUNT/subkeys/TEAM/+/ENV/*", true, [3]string{"read"}},
	{"MOUNT/subkeys/TEAM/+/+/config", false, [3]string{"read"}},
	{"MOUNT/delete/TEAM/+/ENV/*", true, [3]string{1: "update"}},
	{"MOUNT/undelete/TEAM/+/ENV/*", true, [3]string{1: "update"}},
	{"MOUNT/destroy/TEAM/+/ENV/*", true, [3]string{2: "update"}},
	{"MOUNT/data/TEAM/+/ENV.scripts", false, [3]string{2: "create read update patch delete"}},
	{"MOUNT/metadata/TEAM/+/ENV.scripts", false, [3]string{2: "create read update patch delete"}},
	{"sys/teams/TEAM", false, [3]string{"read"}},
	{"sys/teams/TEAM/ENV/*", false, [3]string{2: "update"}},
	{"sys/teams/TEAM/add-environment", false, [3]string{2: "update"}},
	{"sys/teams/TEAM/remove-environment", false, [3]string{2: "update"}},
	{"sys/apps/TEAM/+/ENV", false, [3]string{2: "create read update delete list"}},
	{"sys/apps/TEAM/+/ENV/*", false, [3]string{2: "create read update delete list"}},
	{"sys/sharing/MOUNT/TEAM/+/ENV/*", false, [3]string{2: "update delete list"}},
	{"sys/access/who/MOUNT/TEAM/+/ENV/*", false, [3]string{2: "read"}},
	{"sys/findings", false, [3]string{2: "read"}},
	{"sys/findings/id/+", false, [3]string{2: "read"}},
	{"sys/findings/close/+", false, [3]string{2: "update delete"}},
	{"sys/findings/sources/TEAM_ENV_*", false, [3]string{2: "read update delete sudo"}},
	{"sys/findings/report/TEAM_ENV_*", false, [3]string{2: "update"}},
}

// staticRoute begins the paths of a static role and of its credentials, after their mount.
type staticRoute struct{ role, credentials string }

// staticRoutes are by the type of their engine.
var staticRoutes = map[string]staticRoute{
	"aws":      {"/static-roles/", "/static-creds/"},
	"database": {"/static-roles/", "/static-creds/"},
	"ldap":     {"/static-role/", "/static-cred/"},
}

// staticMounts returns the existing mounts with static roles, and the default paths. A wildcard for
// the mount would also match KV secrets and child namespaces.
func (r *request) staticMounts() map[string]staticRoute {
	all := maps.Clone(staticRoutes)
	for path, m := range r.mounted {
		delete(all, path)
		if route, ok := staticRoutes[m.Engine.Type]; ok && m.Secrets() && pathForm.MatchString(path) {
			all[path] = route
		}
	}
	return all
}

func (r *request) policyText(t *team, x role, grants []*peerv1.AppGrant) string {
	var b strings.Builder
	b.WriteString("# Written by \"conclave team create\". After an edit, only operators can change the members.\n")
	write := func(path string, labeled bool, capabilities ...string) {
		fmt.Fprintf(&b, "\npath %q {\n  capabilities = [\"%s\"]\n", path, strings.Join(capabilities, `", "`))
		if labeled {
			fmt.Fprintf(&b, "  environment  = %q\n", x.environment)
		}
		if x.Expires != 0 {
			fmt.Fprintf(&b, "  expiration   = %q\n", time.Unix(x.Expires, 0).UTC().Format(time.RFC3339))
		}
		b.WriteString("}\n")
	}
	names := strings.NewReplacer("MOUNT", t.Mount, "TEAM/+/", t.name+"/"+cmp.Or(x.Service, "+")+"/", "TEAM", t.name, "ENV", x.environment)
	for _, rule := range rules {
		if x.Service != "" && !strings.Contains(rule.path, "TEAM/+/") && rule.path != "sys/teams/TEAM" {
			continue
		}
		if all := strings.Fields(strings.Join(rule.adds[:rank(x.level)+1], " ")); len(all) > 0 {
			write(names.Replace(rule.path), rule.labeled, all...)
		}
	}
	if x.Additive && x.Service != "" { // its labeled rule would hide that part of the rule for all environments
		write(names.Replace("MOUNT/subkeys/TEAM/+/ENV/config"), false, "read")
	}
	for _, g := range grants {
		if g.Kind != "" {
			issuingRule(g.Path, reference.IssuerOf(g.Kind), g.Path+"/*", write)
		} else if write(g.Path, g.Labeled, "read"); g.MetadataPath != "" {
			write(g.MetadataPath, g.Labeled, "read")
		}
	}
	if x.Service != "" {
		return b.String()
	}
	mounts, own := r.staticMounts(), names.Replace("TEAM.ENV.*")
	for _, at := range slices.Sorted(maps.Keys(mounts)) {
		write(at+mounts[at].credentials+own, false, "read")
		static := at + mounts[at].role + own
		write(static, false, "read") // the inventory and the rotation report require it
		if x.level == teams.Admin {
			write(at+"/rotate-role/"+own, false, "update")
			write("sys/rotation/rotate/"+static, false, "update")
			write("sys/rotation/why/"+static, false, "read")
		}
	}
	r.issuingRules(t, x, write)
	return b.String()
}

// storedText is empty if the role's policy does not exist.
func (r *request) storedText(x role) (string, error) {
	record, err := state.Read(r.tx, access.PoliciesPrefix+x.name, new(peerv1.PolicyRecord))
	return record.GetText(), err
}

func (r *request) storedPolicy(x role) (*policy.Policy, error) {
	text, err := r.storedText(x)
	if err != nil || text == "" {
		return nil, cmp.Or(err, errIncomplete(x))
	}
	p, err := policy.Parse(x.name, []byte(text))
	if err != nil {
		return nil, err
	}
	p.MarkRole()
	if x.Additive {
		p.MarkAdditive()
	}
	return p, nil
}

func digest(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

func (x role) matches(g *identity.Group) bool {
	return g != nil && g.Name == x.name && slices.Equal(g.Policies, []string{x.name})
}

// edited says why a role may grant or deny something else than was generated, or returns "".
func (r *request) edited(x role) (string, error) {
	text, err := r.storedText(x)
	switch g := r.groups.Group(x.Group); {
	case digest(text) != x.Digest || !x.matches(g):
		return "its policy or group was changed directly; 'conclave team create --overwrite' restores them", err
	case g.Nested:
		return "another group contains its group", err
	}
	return "", err
}
