//go:build linux

package web_test

import (
	"cmp"
	"crypto/rand"
	"net/http"
	"net/http/httptest"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/mounttypes"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

// formExample is valid input for the form of an object.
type formExample struct {
	// field alternates between two values. By default it is the first field, with values of its
	// type.
	field, first, second string
	// within is the field of a read that has the object, if it is nested.
	within string
	// with are pairs of the other fields that the route needs, and their values.
	with []string
	// at are the parameters of the path. A missing one gets an unused name.
	at []string
	// exists is set if the route only updates, so that the object must exist.
	exists bool
	// named is the path of an object that the input names, or the list of IDs with a final slash.
	named string
	// fixed is the error for an existing name, if the route only creates.
	fixed string
	// omitted says why the form is not submitted.
	omitted string
}

func (e formExample) withDefaults(route *conclavev1.RouteDescription) formExample {
	kind := "string"
	for _, f := range route.Fields {
		if e.field = cmp.Or(e.field, f.Name); e.field == f.Name {
			kind = f.Type
		}
	}
	values := map[string][2]string{
		"duration": {"7200", "10800"}, "integer": {"20", "30"}, "number": {"2000", "3000"}, "boolean": {"true", "false"}, "object": {`{"a":"1"}`, `{"a":"2"}`},
	}[kind]
	if e.first == "" {
		e.first, e.second = cmp.Or(values[0], "first"), cmp.Or(values[1], "second")
	}
	return e
}

// prepareForms mounts every type of engine and auth method, and creates what the examples refer to.
func (w *world) prepareForms() (mounts []string, examples map[string]formExample) {
	mounts = []string{"sys", "identity", "cubbyhole", "auth/token"}
	for _, e := range mounttypes.Engines {
		w.write("sys/mounts/"+e.Type, fields{"type": cmp.Or(map[string]string{"kv": "kv-v2"}[e.Type], e.Type)})
		mounts = append(mounts, e.Type)
	}
	for _, method := range mounttypes.Methods {
		w.write("sys/auth/"+method, fields{"type": method})
		mounts = append(mounts, "auth/"+method)
	}
	peer := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	w.Cleanup(peer.Close)
	address, ca := strings.TrimPrefix(peer.URL, "http://"), testca.New(w.T, "Forms")
	accessor := w.read("sys/auth/userpass")["accessor"].(string)
	id := func(path string, in fields) string {
		out := w.write(path, in)
		return cmp.Or(out["id"], out["method_id"], out["issuer_id"], out["key_id"]).(string)
	}
	external := func() string { return id("identity/group", fields{"type": "external"}) }
	method := id("identity/mfa/method/totp", fields{"issuer": "Example"})
	issuers := []string{id("pki/root/generate/internal", fields{"common_name": "a", "key_type": "ec"}), id("pki/root/generate/internal", fields{"common_name": "b", "key_type": "ec"})}
	keys := []string{id("pki/keys/generate/internal", fields{"key_type": "ec"}), id("pki/keys/generate/internal", fields{"key_type": "ec"})}
	signers := []string{id("ssh/issuers/import", fields{"generate_signing_key": true}), id("ssh/issuers/import", fields{"generate_signing_key": true})}
	connection := fields{"plugin_name": "postgresql-database-plugin", "connection_url": "postgres://{{username}}:{{password}}@" + address + "/db", "username": "u", "password": w.password, "verify_connection": false, "allowed_roles": "*"}
	w.write("database/config/db", connection)
	w.write("auth/approle/role/app", fields{"secret_id_bound_cidrs": "10.0.0.0/8"})
	for _, method := range []string{"jwt", "oidc"} {
		w.write("auth/"+method+"/config", fields{"jwt_validation_pubkeys": []string{ca.PEM()}})
	}
	w.write("identity/oidc/key/signing", fields{})
	for _, name := range []string{"first", "second"} {
		w.write("ssh/roles/"+name, fields{"key_type": "otp", "default_user": "u", "cidr_list": "10.0.0.0/8"})
		w.addPerson(name, allow("unused", "read"))
	}
	w.write("sys/teams/web", fields{"admins": "first"})
	w.write("sys/teams/web/add", fields{"member": "second", "role": "viewer", "environments": "dev"})
	w.write("identity/group", fields{"name": "viewers"})
	w.write("sys/teams/web/dev/groups/viewers", fields{"role": "viewer"})

	pairs := strings.Fields
	networks := formExample{at: pairs("app"), first: "10.1.0.0/16", second: "10.2.0.0/16"}
	aws := []string{"access_key", "AKIDEXAMPLE", "secret_key", rand.Text(), "iam_endpoint", peer.URL, "sts_endpoint", peer.URL, "allow_loopback", "true"}
	jwtConfig := formExample{field: "bound_issuer"}
	jwtRole := formExample{field: "token_ttl", with: pairs("role_type jwt user_claim sub bound_audiences a bound_subject b")}
	tune := formExample{field: "description", at: pairs("userpass")}
	const (
		ceremony = "it starts a ceremony of the share holders, and its read shows the progress"
		adds     = "it adds to a list, under a new ID"
		ownPage  = "its read returns another object than its input; the pages of a service have the tests"
		outside  = "it changes an account in another system"
	)
	examples = map[string]formExample{
		"auth/approle/role/{name}":                       {field: "token_ttl"},
		"auth/approle/role/{name}/bind-secret-id":        {at: pairs("app"), first: "false", second: "true"},
		"auth/approle/role/{name}/period":                {at: pairs("app")},
		"auth/approle/role/{name}/policies":              {at: pairs("app")},
		"auth/approle/role/{name}/role-id":               {at: pairs("app")},
		"auth/approle/role/{name}/secret-id-bound-cidrs": networks,
		"auth/approle/role/{name}/secret-id-num-uses":    {at: pairs("app")},
		"auth/approle/role/{name}/secret-id-ttl":         {at: pairs("app")},
		"auth/approle/role/{name}/token-bound-cidrs":     networks,
		"auth/approle/role/{name}/token-max-ttl":         {at: pairs("app"), first: "20000", second: "30000"},
		"auth/approle/role/{name}/token-ttl":             {at: pairs("app")},
		"auth/aws/config/client":                         {field: "iam_server_id_header_value", with: aws},
		"auth/aws/config/identity":                       {first: "full_arn", second: "unique_id"},
		"auth/aws/config/sts/{account_id}":               {field: "external_id", at: pairs("123456789012"), with: pairs("sts_role arn:aws:iam::123456789012:role/a")},
		"auth/aws/role/{name}":                           {field: "token_ttl", with: pairs("bound_iam_principal_arn arn:aws:iam::123456789012:role/a resolve_aws_unique_ids false")},
		"auth/cert/certs/{path}":                         {field: "token_ttl", with: []string{"certificate", ca.PEM()}},
		"auth/cert/crls/{path}":                          {omitted: "its read has the serial numbers, and not the CRL"},
		"auth/jwt/config":                                jwtConfig,
		"auth/jwt/role/{path}":                           jwtRole,
		"auth/kubernetes/config":                         {field: "issuer", with: []string{"kubernetes_host", "https://" + address, "allow_loopback", "true", "kubernetes_ca_cert", ca.PEM(), "disable_local_ca_jwt", "true"}},
		"auth/kubernetes/role/{path}":                    {with: pairs("bound_service_account_namespaces a audience a")},
		"auth/ldap/config":                               {field: "token_ttl", with: pairs("userdn dc=example url ldaps://" + address)},
		"auth/oidc/config":                               jwtConfig,
		"auth/oidc/role/{path}":                          jwtRole,
		"auth/userpass/config":                           {field: "totp_issuer"},
		"auth/userpass/users/{name}":                     {field: "token_ttl", with: []string{"password", w.password}},

		"aws/config/lease":             {first: "1h0m0s", second: "2h0m0s", with: pairs("lease_max 3h")},
		"aws/config/root":              {field: "sts_region", first: "eu-west-1", second: "eu-west-2", with: aws},
		"aws/roles/{name}":             {field: "iam_groups", with: pairs("credential_type iam_user")},
		"aws/static-roles/{name}":      {omitted: outside},
		"cubbyhole/{path}":             {field: "a"},
		"database/config/{name}":       {field: "allowed_roles", with: []string{"plugin_name", "postgresql-database-plugin", "connection_url", connection["connection_url"].(string), "username", "u", "password", w.password, "verify_connection", "false"}},
		"database/roles/{name}":        {field: "default_ttl", with: []string{"db_name", "db", "creation_statements", `CREATE ROLE "{{name}}" PASSWORD '{{password}}'`}},
		"database/static-roles/{name}": {omitted: outside},
		"kv-v1/{path}":                 {field: "a"},
		"kv/metadata/{path}":           {field: "description"},
		"ldap/config":                  {field: "userattr", first: "cn", second: "uid", with: pairs("binddn cn=a url ldaps://" + address + " bindpass " + rand.Text())},
		"ldap/role/{name}":             {field: "default_ttl", with: []string{"creation_ldif", "dn: cn={{.Username}},dc=a\nobjectClass: person\nuserPassword: {{.Password}}", "deletion_ldif", "dn: cn={{.Username}},dc=a\nchangetype: delete"}},
		"ldap/static-role/{name}":      {omitted: outside},
		"totp/keys/{name}":             {field: "issuer", with: pairs("generate true account_name a")},
		"transit/keys/{name}":          {field: "type", first: "aes256-gcm96", second: "aes256-gcm96", fixed: "already exists"},

		"pki/acme/mgmt/account/keyid/{keyid}": {omitted: "only an ACME client creates an account"},
		"pki/config/acme":                     {field: "max_ttl"},
		"pki/config/auto-tidy":                {field: "safety_buffer"},
		"pki/config/cluster":                  {first: peer.URL + "/a", second: peer.URL + "/b"},
		"pki/config/crl":                      {first: "48h", second: "96h"},
		"pki/config/issuers":                  {first: issuers[0], second: issuers[1]},
		"pki/config/keys":                     {first: keys[0], second: keys[1]},
		"pki/config/urls":                     {first: peer.URL + "/a", second: peer.URL + "/b"},
		"pki/issuer/{issuer_ref}":             {at: issuers, exists: true},
		"pki/issuer/{issuer_ref}/rotation":    {omitted: "it starts a rotation, and its read shows the progress"},
		"pki/key/{key_ref}":                   {at: keys, exists: true},
		"pki/roles/{name}":                    {field: "ttl"},
		"ssh/config/ca":                       {omitted: "it generates a key, and rejects a second one"},
		"ssh/config/issuers":                  {first: signers[0], second: signers[1]},
		"ssh/roles/{role}":                    {field: "default_user", with: pairs("key_type ca allow_user_certificates true")},

		"identity/entity":                       {field: "policies", with: pairs("name named"), named: "identity/entity/name/named"},
		"identity/entity-alias":                 {field: "custom_metadata", with: pairs("name named mount_accessor " + accessor), named: "identity/entity-alias/id/"},
		"identity/entity-alias/id/{path}":       {field: "custom_metadata", at: pairs(id("identity/entity-alias", fields{"name": "edited", "mount_accessor": accessor})), exists: true},
		"identity/entity/id/{path}":             {field: "disabled", at: pairs(id("identity/entity", fields{})), exists: true},
		"identity/entity/name/{path}":           {field: "policies"},
		"identity/group":                        {field: "policies", with: pairs("name named"), named: "identity/group/name/named"},
		"identity/group-alias":                  {field: "name", with: pairs("mount_accessor " + accessor + " canonical_id " + external()), named: "identity/group-alias/id/"},
		"identity/group-alias/id/{path}":        {field: "name", first: "a", second: "b", at: pairs(id("identity/group-alias", fields{"name": "edited", "mount_accessor": accessor, "canonical_id": external()})), exists: true},
		"identity/group/id/{path}":              {field: "policies", at: pairs(id("identity/group", fields{})), exists: true},
		"identity/group/name/{path}":            {field: "policies"},
		"identity/mfa/login-enforcement/{name}": {field: "auth_method_types", first: "ldap", second: "jwt", with: pairs("mfa_method_ids " + method)},
		"identity/mfa/method/totp":              {field: "issuer", with: pairs("name named"), named: "identity/mfa/method/totp/"},
		"identity/mfa/method/totp/{method_id}":  {field: "issuer", first: "a", second: "b", at: pairs(method), exists: true},
		"identity/oidc/config":                  {first: "https://" + address, second: peer.URL},
		"identity/oidc/key/{name}":              {field: "allowed_client_ids"},
		"identity/oidc/plugins/key":             {field: "rotation_period", first: "90000", second: "100000"},
		"identity/oidc/role/{name}":             {field: "ttl", with: pairs("key signing")},

		"sys/access/reviews":                                                  {omitted: adds},
		"sys/approval-requirements/{path}":                                    {omitted: "a change of it waits for an approval"},
		"sys/apps/{owner}/{name}/{environment}":                               {omitted: ownPage},
		"sys/apps/{owner}/{name}/{environment}/identities/{id}":               {omitted: ownPage},
		"sys/apps/{owner}/{name}/{environment}/rollout":                       {omitted: ownPage},
		"sys/apps/{owner}/{name}/{environment}/rotations/{variable}":          {omitted: outside},
		"sys/apps/{owner}/{name}/{environment}/rotations/{variable}/schedule": {omitted: outside},
		"sys/apps/{owner}/{name}/{environment}/servers":                       {omitted: adds},
		"sys/apps/{owner}/{name}/{environment}/tokens":                        {omitted: adds},
		"sys/audit-checkpoint":                                                {omitted: adds},
		"sys/audit-sinks/{name}":                                              {field: "description", within: "settings", with: pairs("type discard")},
		"sys/auth/{path}":                                                     {field: "description", with: pairs("type userpass"), fixed: "in use"},
		"sys/auth/{path}/tune":                                                {field: "description", at: pairs("approle")},
		"sys/aws-api/config":                                                  {first: "kv", second: "secret"},
		"sys/breakglass/drills":                                               {omitted: adds},
		"sys/breakglass/orders":                                               {omitted: adds},
		"sys/breakglass/settings":                                             {omitted: "only the first settings are written directly; an order changes them"},
		"sys/certificates":                                                    {omitted: adds},
		"sys/config/cors":                                                     {first: "https://" + address, second: peer.URL},
		"sys/dr/promote/attempt":                                              {omitted: ceremony},
		"sys/enrollment/tokens":                                               {omitted: adds},
		"sys/entity-cleanup/{path}":                                           {at: pairs("jwt"), exists: true, first: "8640000", second: "9640000"},
		"sys/evidence/frameworks/{name}":                                      {with: []string{"controls", `[{"id": "1", "summary": "a", "items": ["rotation"]}]`}},
		"sys/evidence/packs":                                                  {omitted: adds},
		"sys/generate-root/attempt":                                           {omitted: ceremony},
		"sys/join-rule/attempt":                                               {omitted: ceremony},
		"sys/labels/{mount}":                                                  {at: pairs("kv-v1"), exists: true},
		"sys/leader-preference":                                               {omitted: "it needs nodes in several datacenters"},
		"sys/mounts/auth/{path}/tune":                                         tune,
		"sys/mounts/{path}":                                                   {field: "description", with: pairs("type transit"), fixed: "in use"},
		"sys/mounts/{path}/tune":                                              {at: pairs("transit")},
		"sys/namespaces/{path}":                                               {field: "description", fixed: "already exists"},
		"sys/policies/acl/{path}":                                             {first: allow("a", "read"), second: allow("b", "read")},
		"sys/policies/password/{name}":                                        {first: passwordRules("20"), second: passwordRules("30")},
		"sys/profile":                                                         {omitted: "it changes the rules for every other form"},
		"sys/quotas/config":                                                   {first: "200000", second: "300000"},
		"sys/quotas/lease-count/{path}":                                       {field: "max_leases", with: pairs("path totp")},
		"sys/quotas/rate-limit/{path}":                                        {field: "rate", with: pairs("path totp")},
		"sys/readers/{path}":                                                  {omitted: adds},
		"sys/rekey/init":                                                      {omitted: ceremony},
		"sys/rotate/config":                                                   {field: "interval", first: "8640000", second: "9640000"},
		"sys/rotation/policies/{name}":                                        {field: "max_age_seconds", first: "8640000", second: "9640000", with: pairs("owner nobody")},
		"sys/seals/consent/attempt":                                           {omitted: ceremony},
		"sys/snapshots/schedule":                                              {field: "keep", within: "schedule", with: []string{"interval_seconds", "86400", "directory", w.TempDir()}},
		"sys/sync/{name}":                                                     {omitted: outside},
		"sys/teams/{team}":                                                    {omitted: ownPage},
		"sys/teams/{team}/{environment}/groups/{name}":                        {at: pairs("web dev viewers"), first: "viewer", second: "developer", exists: true},
		"sys/teams/{team}/{environment}/members/{name}":                       {at: pairs("web dev second"), first: "viewer", second: "developer", exists: true},
		"sys/time": {omitted: "it has no fields"},
		"sys/variables/{owner}/{name}/{environment}":          {omitted: ownPage},
		"sys/variables/{owner}/{name}/{environment}/includes": {omitted: ownPage},
		"sys/webhooks/{name}":                                 {field: "events", first: "approval.requested", second: "approval.denied", with: pairs("allow_loopback true url " + peer.URL)},
	}
	return mounts, examples
}

func passwordRules(length string) string {
	return "length = " + length + "\nrule \"charset\" { charset = \"abcdefghijklmnop\" }\n"
}
