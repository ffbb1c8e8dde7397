//go:build accept && linux

package speed

import (
	"encoding/base64"
	"fmt"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/sshkey"
)

func groups() []group {
	return []group{commandRows(), teamRows(), secretRows(), tokenRows(), identityRows(), engineRows()}
}

// loaders is the number of concurrent requests that load data.
const loaders = 16

// touch is an unrelated write. A report that follows it cannot reuse the result of the last turn.
var touch = []step{write("identity/entity", `{"name": "touch$i"}`)}

func commandRows() group {
	files, leaks, lines, megabytes := size{100, "files of 20 kB"}, size{500, "secrets"}, size{100_000, "variables"}, size{10, "MB"}
	return group{name: "commands", vault: true, rows: []row{
		{name: "version", cli: cli("version"), vaultCLI: cli("version")},
		{name: "help", cli: cli("--help"), vaultCLI: cli("--help"), want: "login"},
		{name: "completion", cli: cli("__complete kv l"), want: "list"},
		{name: "operator status", cli: cli("operator status"), vaultCLI: cli("status")},
		{
			name: "scan source code", size: files, growth: linear, cli: cli("scan source"),
			given: []step{repeat(files, 1, file("source/f$i.go", strings.Repeat("func handle(key string, token *Token) error { return store.Put(key, token, $i) }\n", 240)))},
		},
		{
			name: "scan one line of JSON", size: leaks, growth: linear, cli: fails("exit status 3", cli("scan leaks.json")), want: "leaks.json",
			given: []step{join("leaks", leaks, `"k$i":"ghp`+`_Zk3vQ8mN1xTb7RwYc5HdJ9sLp2GfUa$i"`, ","), file("leaks.json", "{$leaks}")},
		},
		{
			name: "transit encrypt a file", size: megabytes, growth: linear, cli: cli("transit encrypt files plain --force"),
			given: []step{write("sys/mounts/transit", `{"type": "transit"}`), write("transit/keys/files", `{}`), join("plain", megabytes, strings.Repeat("x", 1e6), ""), file("plain", "$plain")},
		},
		{
			name: "Reject an env import", size: lines, growth: flat, cli: fails("variables", cli("env import many.env --service web/shop --env dev --yes")),
			given: []step{write("sys/services/web/shop", `{}`), join("many", lines, "K$i=1", "\n"), file("many.env", "$many")},
		},
	}}
}

// teamRows has teams of ten services with three environments. The user lead is an admin of all
// teams. The users dev and leaver are developers of the first.
func teamRows() group {
	teams, services, variables, edits := size{10, "teams"}, size{100, "services"}, size{45, "variables"}, size{150, "edits"}
	const (
		team, service, route = "t000000", " --service t000000/s000000", "sys/variables/t000000/s000000"
		dev, prod            = service + " --env dev", service + " --env prod"
		developer            = `{"member": "%s", "role": "developer", "environments": ["dev", "prod"]}`
	)
	given := []step{write("sys/auth/userpass", `{"type": "userpass"}`), write("sys/rotation/policies/all", `{"max_age": "90d"}`)}
	for _, name := range []string{"lead", "dev", "leaver"} {
		given = append(given, write("auth/userpass/users/"+name, password), keep(name, "client_token", write("auth/userpass/login/"+name, password)))
	}
	addLeaver := write("sys/teams/"+team+"/add", fmt.Sprintf(developer, "leaver"))
	given = append(given, repeat(teams, 1, write("sys/teams/t$i", `{"admins": ["lead"]}`)),
		repeat(services, 2, write("sys/services/t$tens/s$i", `{}`)), repeat(services, loaders, setVariables, readVariables),
		write("sys/teams/"+team+"/add", fmt.Sprintf(developer, "dev")), addLeaver, by("leaver", read("secret/data/"+team+"/s000000/prod/config")))
	wide := []step{
		write("sys/services/"+team+"/wide$last", `{}`), join("wide", variables, "KEY_$i=first-value-$i", "\n"), file("wide.env", "$wide"),
		cli("env import wide.env --yes --env dev --service " + team + "/wide$last"),
	}
	edit := write("sys/variables/"+team+"/edited/dev", `{"set": [{"name": "API_KEY", "value": "edited-value-$i"}]}`)
	return group{name: "teams", given: given, rows: []row{
		{name: "Read variables", size: services, growth: flat, as: "dev", api: read(route + "/dev"), cli: cli("env list" + dev), want: "STRIPE_KEY"},
		{name: "env get", size: services, growth: flat, as: "dev", cli: cli("env get PORT" + dev), want: "8080"},
		{
			name: "Set a variable", size: services, growth: flat, as: "dev", cli: cli("env set BUILD=b$i" + dev),
			api: write(route+"/dev", `{"set": [{"name": "BUILD", "value": "b$i"}]}`), want: "BUILD",
		},
		{name: "env promote", size: services, growth: flat, as: "lead", before: []step{cli("env set RELEASE=r$i" + dev)}, cli: cli("env promote RELEASE --to staging --yes" + service), want: "RELEASE"},
		{name: "env rename", size: services, growth: flat, as: "dev", before: []step{cli("env set OLD_$i=renamed" + dev)}, cli: cli("env rename OLD_$i NEW_$i --yes" + dev), want: "NEW_$i"},
		{name: "env history", size: services, growth: flat, as: "dev", cli: cli("env history" + prod), want: "STRIPE_KEY"},
		{name: "env rollout", size: services, growth: flat, as: "dev", cli: cli("env rollout" + prod)},
		{name: "env services", size: services, growth: linear, as: "lead", cli: cli("env services"), console: page("services"), want: "s000009"},
		{name: "env find", size: services, growth: linear, as: "lead", before: touch, cli: cli("env find stripe"), want: "s$last"},
		{name: "env inspect", size: services, growth: 3, as: "lead", before: touch, cli: cli("env inspect STRIPE_KEY" + prod), want: "STRIPE_KEY"},
		{name: "env leaked", size: services, growth: 3, as: "lead", before: touch, cli: cli("env leaked STRIPE_KEY --dry-run" + prod), want: "STRIPE_KEY"},
		{name: "team activity", size: services, growth: flat, as: "lead", cli: cli("team activity " + team), console: page("services/team/activity?team=" + team), want: "s000009"},
		{
			name: "Add a member as an admin of all teams", size: teams, growth: 1.5, as: "lead", want: "leaver",
			before: []step{cli("team remove " + team + " leaver")}, api: addLeaver, cli: cli("team add " + team + " leaver --role developer --env dev --env prod"),
		},
		{name: "team remove", size: services, growth: 3, as: "lead", cli: cli("team remove " + team + " leaver"), after: []step{addLeaver}, want: "STRIPE_KEY"},
		{name: "access offboard --dry-run", size: services, growth: 3, before: touch, cli: cli("access offboard leaver --dry-run"), want: "STRIPE_KEY"},
		{
			name: "Delete a user", size: teams, growth: flat, http: send("delete", "auth/userpass/users/gone", ""),
			before: []step{write("auth/userpass/users/gone", password), write("sys/teams/"+team+"/add", fmt.Sprintf(developer, "gone"))},
		},
		{name: "share create", size: services, growth: flat, as: "lead", cli: cli("share create secret/" + team + "/s000001/staging/config --with dev"), want: "dev"},
		{name: "Delete a secret without references", size: services, growth: flat, before: []step{write("secret/data/unused", oneField)}, http: send("delete", "secret/data/unused", "")},
		{name: "policy unused", size: services, growth: 12, cli: cli("policy unused --since 1h"), want: "s$last"},
		{
			name: "policy what-if", size: services, growth: linear, cli: fails("exit status 2", cli("policy what-if app."+team+".s000000.prod none.hcl --since 1h")), want: "s000000/prod/config",
			given: []step{file("none.hcl", `path "secret/data/other" { capabilities = ["read"] }`)},
		},
		{name: "inventory", size: services, growth: linear, cli: cli("inventory"), want: "s$last"},
		{name: "rotation report", size: services, growth: linear, cli: cli("rotation report"), want: "s$last"},
		{name: "evidence create", size: services, growth: linear, cli: cli("evidence create --framework soc2 --since 1d --out $i.zip"), want: "$i.zip"},
		{name: "checklist", size: services, growth: linear, before: touch, http: read("sys/checklist?fresh=true"), want: "audit"},
		{name: "operator upgrade-check", size: services, growth: linear, cli: cli("operator upgrade-check")},
		{name: "breakglass plan of one team", size: services, growth: flat, cli: cli("breakglass plan owner=" + team), want: "s000009"},
		{name: "audit search by caller", size: services, growth: linear, cli: cli("audit search --by leaver"), want: "leaver"},
		{
			name: "audit search by result", size: services, growth: linear, cli: cli("audit search --result denied"), want: "forbidden",
			given: []step{fails("status 403", by("dev", read("secret/data/forbidden")))},
		},
		{name: "audit verify", size: services, growth: linear, given: []step{saveAuditKey}, cli: cli("audit verify --key audit.pub $log")},
		{name: "Start page of a developer", size: services, growth: flat, as: "dev", before: touch, console: page(""), want: "s000009"},
		{name: "Start page of an admin of all teams", size: services, growth: linear, as: "lead", before: touch, console: page(""), want: team},
		{name: "Start page of an operator", size: services, growth: linear, before: touch, console: page(""), want: "What needs attention"},
		{name: "Variables of a service for an admin of all teams", size: teams, growth: 2, as: "lead", console: page("services/show?service=" + team + "/s000001"), want: "STRIPE_KEY"},
		{name: "Search", size: services, growth: 3, as: "lead", before: touch, console: page("jump?q=stripe"), want: "STRIPE_KEY"},
		{name: "Approvals of an operator", size: teams, growth: flat, console: page("approvals"), want: "Approvals"},
		{name: "Audit page", size: services, growth: flat, console: page("audit"), want: "Audit"},
		{name: "run", size: variables, growth: linear, given: wide, cli: cli("run --env dev --service " + team + "/wide$last -- printenv KEY_$last"), want: "-value-$last"},
		{
			name: "env import", size: variables, growth: linear, cli: cli("env import wide.env --yes --env dev --service " + team + "/new$i"), want: "KEY_000000",
			given: wide[1:3], before: []step{write("sys/services/"+team+"/new$i", `{}`)},
		},
		{
			name: "env set with a long history", size: edits, growth: flat, cli: cli("env set API_KEY=edited-value-$i --env dev --service " + team + "/edited"), want: "API_KEY",
			given: []step{write("sys/services/"+team+"/edited", `{}`), repeat(edits, 1, edit)},
		},
		{name: "Create a service", size: services, growth: flat, as: "lead", api: write("sys/services/"+team+"/n$i", `{}`), want: "n$i"},
		{name: "Create a team", size: teams, growth: flat, api: write("sys/teams/n$i", `{"admins": ["lead"]}`), after: []step{send("delete", "sys/teams/n$i", "")}, want: "n$i"},
	}}
}

const (
	password = `{"password": "green kettle on the roof"}`
	oneField = `{"data": {"value": "stored"}}`
)

var manySecrets = size{1000, "secrets"}

func secretRows() group {
	versions, kilobytes, fields, deleted := size{50, "versions"}, size{90, "kB"}, size{900, "fields"}, size{1000, "secrets"}
	const one = "many/s000001"
	large := []step{join("text", kilobytes, strings.Repeat("x", 1000), ""), set("fields", `"value": "$text"`), write("secret/data/large", `{"data": {$fields}}`)}
	return group{name: "secrets", vault: true, given: []step{putSecrets("many", manySecrets)}, rows: []row{
		{name: "Save a snapshot", size: manySecrets, growth: linear, cli: cli("operator snapshot save $i.snap"), vaultCLI: cli("operator raft snapshot save $i.snap")},
		{
			name: "Restore a snapshot", size: manySecrets, growth: linear, given: []step{saveSnapshot}, before: []step{startTarget}, rest: 200 * time.Millisecond,
			cli: cli("operator snapshot restore saved.snap --yes"), vaultCLI: inOrder(cli("operator raft snapshot restore saved.snap"), awaitSecrets),
		},
		{name: "Restart until serving", size: manySecrets, growth: linear, before: []step{kill}, http: inOrder(startAgain, awaitSecrets), byDesign: "the unseal"},
		{
			name: "Read a secret", size: manySecrets, growth: flat, want: "stored", http: read("secret/data/" + one), grpc: kvGet(one),
			cli: cli("kv get secret/" + one), vaultCLI: cli("kv get secret/" + one),
		},
		{name: "Read a secret through the proxy", size: manySecrets, growth: flat, given: []step{startProxy}, grpc: kvGet(one), want: "stored"},
		{
			name: "Write a secret", size: manySecrets, growth: flat, given: []step{set("fields", `"value": "stored"`)},
			http: write("secret/data/new/s$i", `{"data": {$fields}}`), grpc: kvPut("new/s$i"),
			cli: cli("kv put secret/new/s$i value=stored"), vaultCLI: cli("kv put secret/new/s$i value=stored"),
		},
		{
			name: "List secrets", size: manySecrets, growth: linear, want: "s$last", http: list("secret/metadata/many"), grpc: kvList("many"),
			cli: cli("kv list secret/many"), vaultCLI: cli("kv list secret/many"),
		},
		{name: "Browse secrets", size: manySecrets, growth: flat, console: page("secrets/browse?path=secret/many"), want: "s000001"},
		{name: "Read KV metadata", size: manySecrets, growth: flat, http: read("secret/metadata/" + one), grpc: kvDescribe(one)},
		{name: "Write KV metadata", size: manySecrets, growth: flat, http: write("secret/metadata/"+one, `{"custom_metadata": {"round": "$i"}}`)},
		{
			name: "Read a KV history", size: versions, growth: linear, http: read("secret/metadata/old"), grpc: kvDescribe("old"),
			given: []step{write("secret/metadata/old", `{"max_versions": 1000}`), repeat(versions, 1, write("secret/data/old", oneField))},
		},
		{
			name: "kv delete -r", size: deleted, growth: linear, cli: cli("kv delete -r secret/deleted --yes"),
			before: []step{putSecrets("deleted", deleted)}, after: []step{fails("status 404", read("secret/data/deleted/s$last"))},
			single: &row{before: []step{putSecrets("single", deleted)}, grpc: deleteSingly},
		},
		{name: "Write a large secret", size: kilobytes, growth: linear, given: large, http: write("secret/data/large", `{"data": {$fields}}`), grpc: kvPut("large")},
		{name: "Read a large secret", size: kilobytes, growth: linear, given: large, http: read("secret/data/large"), grpc: kvGet("large"), want: "$text"},
		{
			name: "Write a wide secret", size: fields, growth: linear, given: []step{join("fields", fields, `"k$i": "value-$i"`, ",")},
			http: write("secret/data/wide", `{"data": {$fields}}`), grpc: kvPut("wide"),
		},
	}}
}

func tokenRows() group {
	policies, tokens, attached, claimed, kilobytes := size{300, "policies"}, size{300, "tokens"}, size{25, "policies"}, size{25, "groups"}, size{1, "kB"}
	revokedTokens := size{100, "tokens"}
	const secret = "p000000/key"
	newRole := func(mount string) step {
		return inOrder(write("sys/auth/"+mount, `{"type": "approle"}`), write("auth/"+mount+"/role/app", `{"token_policies": ["p000000", "p000001"]}`),
			keep("role", "role_id", read("auth/"+mount+"/role/app/role-id")), keep("secret", "secret_id", write("auth/"+mount+"/role/app/secret-id", `{}`)))
	}
	login := func(mount string) step {
		return keep("token", "client_token", write("auth/"+mount+"/login", `{"role_id": "$role", "secret_id": "$secret"}`))
	}
	jwtLogin, child := write("auth/jwt/login", `{"role": "app", "jwt": "$jwt"}`), write("auth/token/create", `{"policies": ["p000000"], "ttl": "1h"}`)
	policy := write("sys/policies/acl/p$i", `{"policy": "path \"secret/data/p$i/*\" { capabilities = [\"read\"] }\npath \"auth/token/create\" { capabilities = [\"update\"] }"}`)
	revoked := []step{fails("status 403", by("token", read("auth/token/lookup-self")))}
	return group{name: "tokens", vault: true, given: []step{
		set("nobody", ""), write("secret/data/"+secret, oneField), repeat(policies, loaders, policy), newRole("approle"), repeat(tokens, loaders, login("approle")), login("approle"),
		write("sys/auth/jwt", `{"type": "jwt"}`), keep("accessor", "accessor", read("sys/auth/jwt")), join("groups", claimed, "g$i", ","), trustJWT,
		write("auth/jwt/role/app", `{"role_type": "jwt", "user_claim": "sub", "groups_claim": "groups", "bound_audiences": ["speed"]}`),
		repeat(claimed, 1, keep("id", "id", write("identity/group", `{"name": "g$i", "type": "external", "policies": ["p$i"]}`)),
			write("identity/group-alias", `{"name": "g$i", "canonical_id": "$id", "mount_accessor": "$accessor"}`)),
		keep("member", "client_token", jwtLogin),
	}, rows: []row{
		{
			name: "Read with many policies", size: attached, growth: flat, as: "reader", http: read("secret/data/" + secret), grpc: kvGet(secret), want: "stored",
			given: []step{join("names", attached, `"p$i"`, ","), keep("reader", "client_token", write("auth/token/create", `{"policies": [$names]}`))},
		},
		{name: "Read with many groups", size: claimed, growth: flat, as: "member", http: read("secret/data/" + secret), grpc: kvGet(secret), want: "stored"},
		{name: "Write a policy", size: policies, growth: flat, api: policy},
		{name: "Create a token", size: tokens, growth: flat, as: "token", api: child, want: "p000000"},
		{name: "Look up a token", size: tokens, growth: flat, as: "token", api: read("auth/token/lookup-self"), want: "p000000"},
		{
			name: "Remove a policy from a role's tokens", size: tokens, growth: flat, notInVault: true, http: write("auth/approle/role/app", `{"token_policies": ["p000001"]}`),
			after: []step{fails("status 403", by("token", read("secret/data/"+secret))), write("auth/approle/role/app", `{"token_policies": ["p000000", "p000001"]}`)},
		},
		{name: "AppRole login", size: tokens, growth: flat, as: "nobody", http: login("approle")},
		{name: "JWT login", size: claimed, growth: linear, as: "nobody", http: jwtLogin, want: "client_token"},
		{
			name: "Userpass login", as: "nobody", http: write("auth/userpass/login/ada", password), want: "client_token", byDesign: "password hashing",
			given: []step{write("sys/auth/userpass", `{"type": "userpass"}`), write("auth/userpass/users/ada", password)},
		},
		{
			name: "Wrap and unwrap", size: kilobytes, growth: linear, given: []step{join("text", kilobytes, strings.Repeat("x", 1000), "")}, want: "$text",
			http: inOrder(keep("wrapped", "token", wrapping(write("sys/wrapping/wrap", `{"value": "$text"}`))), write("sys/wrapping/unwrap", `{"token": "$wrapped"}`)),
		},
		{
			name: "Revoke a token with children", size: revokedTokens, growth: linear, http: write("auth/token/revoke", `{"token": "$parent"}`), rest: time.Second, after: revoked,
			before: []step{keep("parent", "client_token", child), by("parent", repeat(revokedTokens, loaders, child)), keep("token", "client_token", by("parent", child))},
		},
		{
			name: "Revoke logins by prefix", size: revokedTokens, growth: linear, http: write("sys/leases/revoke-prefix/auth/fleet", `{}`), rest: time.Second, after: revoked,
			given: []step{newRole("fleet")}, before: []step{repeat(revokedTokens, loaders, login("fleet")), login("fleet")},
		},
	}}
}

// identityRows has a group of all entities, whose policy allows one secret.
func identityRows() group {
	entities, others := size{900, "entities"}, size{900, "groups"} // Vault rejects an array of over 10,000 members
	newEntity, newGroup := write("identity/entity", `{"name": "e$i"}`), write("identity/group", `{"name": "g$i", "policies": ["p$i"]}`)
	return group{name: "identity", vault: true, given: []step{
		write("secret/data/handbook", oneField), write("sys/policies/acl/staff", `{"policy": "path \"secret/data/handbook\" { capabilities = [\"read\"] }"}`),
		repeat(entities, loaders, newEntity), keep("ids", "keys", list("identity/entity/id")),
		write("identity/group", `{"name": "staff", "policies": ["staff"], "member_entity_ids": [$ids]}`),
	}, rows: []row{
		{name: "List entities by ID", size: entities, growth: linear, http: list("identity/entity/id"), want: "e$last"},
		{name: "List entities by name", size: entities, growth: linear, http: list("identity/entity/name"), want: "e$last"},
		{name: "Entities page", size: entities, growth: flat, console: page("access/entities"), want: "access/entity?"},
		{name: "access who", size: entities, growth: 10, before: touch, cli: cli("access who secret/handbook"), want: "e$last"},
		{name: "access what", size: entities, growth: linear, before: touch, cli: cli("access what entity:e000001"), want: "handbook"},
		{name: "access crossings", size: entities, growth: linear, before: touch, cli: cli("access crossings")},
		{name: "Create an entity", size: entities, growth: flat, api: newEntity, want: "e$i"},
		{
			name: "Add a member to a group", size: entities, growth: linear, before: []step{keep("id", "id", newEntity)},
			api: write("identity/group/name/staff", `{"member_entity_ids": [$ids, "$id"]}`),
		},
		{name: "Create a group", size: others, growth: 1.5, given: []step{repeat(others, loaders, newGroup)}, api: newGroup, want: "g$i"},
	}}
}

func engineRows() group {
	certificates, revoked, principals, mounts, namespaces := size{500, "certificates"}, size{250, "revocations"}, size{3, "principals"}, size{50, "mounts"}, size{50, "namespaces"}
	const role = `{"allowed_domains": "example.com", "allow_subdomains": true, "key_type": "ec", "ttl": "2h", "no_store": %t}`
	const sshRole = `{"key_type": "ca", "allow_user_certificates": true, "allowed_users": "*", "ttl": "1h", "no_store": %t}`
	sshKey := fmt.Sprintf(`{"public_key": %q, "valid_principals": "$users"}`, sshkey.New().Public())
	issue := keep("serial", "serial_number", write("pki/issue/stored", `{"common_name": "h$i.example.com"}`))
	revoke, mount := write("pki/revoke", `{"serial_number": "$serial"}`), write("sys/mounts/m$i", `{"type": "transit"}`)
	kibibyte := base64.StdEncoding.EncodeToString(make([]byte, 1024))
	batch := func(name, path, item string, of size) row {
		return row{name: name, size: of, growth: linear, given: []step{join("items", of, item, ",")}, api: write(path, `{"batch_input": [$items]}`), want: "vault:v1:"}
	}
	return group{name: "engines", vault: true, given: []step{
		write("sys/mounts/pki", `{"type": "pki"}`), write("pki/root/generate/internal", `{"common_name": "Root", "key_type": "ec"}`), write("pki/config/crl", `{"auto_rebuild": true}`),
		write("pki/roles/stored", fmt.Sprintf(role, false)), write("pki/roles/unstored", fmt.Sprintf(role, true)),
		repeat(revoked, loaders, issue, revoke), repeat(size{usual: certificates.usual - revoked.usual}, loaders, issue),
		write("sys/mounts/ssh", `{"type": "ssh"}`), write("ssh/config/ca", `{"key_type": "ed25519"}`),
		write("ssh/roles/stored", fmt.Sprintf(sshRole, false)), write("ssh/roles/unstored", fmt.Sprintf(sshRole, true)), join("users", principals, "u$i", ","),
		write("sys/mounts/transit", `{"type": "transit"}`), write("transit/keys/aes", `{}`), write("transit/keys/ed", `{"type": "ed25519"}`),
		write("transit/keys/ec", `{"type": "ecdsa-p256"}`), write("transit/keys/rsa", `{"type": "rsa-2048"}`),
	}, rows: []row{
		{name: "pki list", size: certificates, growth: linear, cli: cli("pki list --all"), want: "h000001.example.com"},
		{name: "Rebuild a CRL", size: revoked, growth: linear, before: []step{issue, revoke}, http: inOrder(read("pki/crl/rotate"), read("pki/crl/pem")), want: "BEGIN X509 CRL"},
		{name: "Issue a certificate", size: certificates, growth: flat, api: issue},
		{name: "Issue a certificate with no_store", api: write("pki/issue/unstored", `{"common_name": "a.example.com"}`), want: "BEGIN CERTIFICATE"},
		{name: "Revoke a certificate", size: certificates, growth: flat, before: []step{issue}, api: revoke, want: "revocation_time"},
		{name: "Sign an SSH key", size: principals, growth: linear, api: write("ssh/sign/stored", sshKey), want: "ssh-ed25519-cert", byDesign: "it stores nothing"},
		{name: "Sign an SSH key with no_store", size: principals, growth: linear, api: write("ssh/sign/unstored", sshKey), want: "ssh-ed25519-cert"},
		{name: "Encrypt 1 KiB", api: write("transit/encrypt/aes", `{"plaintext": "`+kibibyte+`"}`), want: "vault:v1:"},
		{name: "Sign with Ed25519", api: write("transit/sign/ed", `{"input": "`+kibibyte+`"}`), want: "vault:v1:"},
		{name: "Sign with ECDSA", api: write("transit/sign/ec", `{"input": "`+kibibyte+`"}`), want: "vault:v1:"},
		batch("Sign a batch with ECDSA", "transit/sign/ec", `{"input": "AA$i"}`, size{100, "items"}),
		batch("Sign a batch with RSA", "transit/sign/rsa", `{"input": "AA$i"}`, size{20, "items"}),
		batch("Encrypt a batch", "transit/encrypt/aes", `{"plaintext": "AA$i"}`, size{500, "items"}),
		{name: "Create a mount", size: mounts, growth: linear, given: []step{repeat(mounts, 1, mount)}, api: mount, after: []step{send("delete", "sys/mounts/m$i", "")}},
		{
			name: "List namespaces", size: namespaces, growth: linear, notInVault: true, api: list("sys/namespaces"), want: "n$last",
			given: []step{repeat(namespaces, 1, write("sys/namespaces/n$i", `{}`))},
		},
	}}
}
