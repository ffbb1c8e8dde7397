package demo

import (
	"strings"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/randpass"
)

var teams = []string{"payments", "shop", "platform"}

type person struct {
	entity   any
	password string
}

// Each team has these policies, with its name for "payments".
const (
	leadPolicy = `path "secret/data/payments/*"           { capabilities = ["create", "read", "update", "patch", "delete"] }
path "secret/metadata/payments/*"       { capabilities = ["create", "read", "update", "patch", "list"] }
path "secret/search/payments/*"         { capabilities = ["list"] }
path "secret/subkeys/payments/*"        { capabilities = ["read"] }
path "secret/delete/payments/*"         { capabilities = ["update"] }
path "secret/undelete/payments/*"       { capabilities = ["update"] }
path "sys/apps/payments/*"              { capabilities = ["create", "read", "update", "delete"] }
path "sys/sharing/secret/payments/*"    { capabilities = ["update", "delete", "list"] }
path "sys/access/who/secret/payments/*" { capabilities = ["read"] }
`
	developerPolicy = `environment = "dev"

path "secret/data/payments/+/dev/*"     { capabilities = ["create", "read", "update", "patch", "delete"] }
path "secret/metadata/payments/*"       { capabilities = ["read", "list"] }
path "secret/subkeys/payments/+/dev/*"  { capabilities = ["read"] }
path "secret/delete/payments/+/dev/*"   { capabilities = ["update"] }
path "secret/undelete/payments/+/dev/*" { capabilities = ["update"] }
`
	auditorPolicy = `path "secret/metadata/*" {
  capabilities = ["read", "list"]
}

path "sys/policies/acl/*" {
  capabilities = ["read", "list"]
}
`
)

func (c *company) addTeams() {
	c.write("sys/auth/userpass", fields{"type": "userpass", "description": "Employees"})
	accessor := c.read("sys/auth/userpass")["accessor"]
	for _, team := range teams {
		lead, developer := c.addPerson(team+"-lead", accessor), c.addPerson(team+"-developer", accessor)
		if team == "shop" { // the others show handwritten policies
			c.write("sys/teams/shop", fields{"admins": []string{"shop-lead"}})
			c.write("sys/teams/shop/dev/add", fields{"member": "shop-developer", "role": "developer"})
			c.write("sys/teams/shop/staging/add", fields{"member": "shop-developer", "role": "viewer"})
			continue
		}
		c.addGroup(team, strings.ReplaceAll(developerPolicy, "payments", team), lead, developer)
		c.addGroup(team+"-leads", strings.ReplaceAll(leadPolicy, "payments", team), lead)
	}
	c.addGroup("auditors", auditorPolicy, c.addPerson("auditor", accessor))
}

func (c *company) addPerson(name string, accessor any) (entity any) {
	p := person{entity: c.write("identity/entity", fields{"name": name})["id"], password: randpass.New()}
	c.write("auth/userpass/users/"+name, fields{"password": p.password})
	c.write("identity/entity-alias", fields{"name": name, "canonical_id": p.entity, "mount_accessor": accessor})
	c.people[name] = p
	return p.entity
}

// addGroup creates a group and a policy of the same name.
func (c *company) addGroup(name, policy string, members ...any) {
	c.write("sys/policies/acl/"+name, fields{"policy": policy})
	c.write("identity/group/name/"+name, fields{"policies": []string{name}, "member_entity_ids": members})
}

func (c *company) as(name string, work func(*client.Client)) {
	c.loggedIn("auth/userpass/login/"+name, fields{"password": c.people[name].password}, work)
}
