package demo

import (
	"crypto/rand"
	"fmt"
	"path"
	"time"

	"github.com/conclave-secrets/conclave/client"
)

type service struct {
	team, name string
	// vendor names the secret with the service's API key.
	vendor string
	// age is that of the production values.
	age time.Duration
}

var (
	services = []service{
		{"payments", "checkout", "card-processor", 131 * day},
		{"payments", "ledger", "bank-feed", 83 * day},
		{"shop", "storefront", "search", 104 * day},
		{"shop", "shipping", "carrier", 71 * day},
		{"platform", "mailer", "email-delivery", 36 * day},
	}
	environments = []struct {
		name, sensitivity string
		ageDivisor        time.Duration
	}{{"dev", "low", 5}, {"staging", "medium", 2}, {"prod", "high", 1}}
)

// addServices leaves two mistakes for the comparison of environments: staging and production share
// an API key, and staging has no session key.
func (c *company) addServices() {
	c.write("sys/auth/approle", fields{"type": "approle", "description": "Services"})
	for _, s := range services {
		sharedKey := rand.Text()
		for _, env := range environments {
			dir := path.Join(s.team, s.name, env.name)
			app, _ := c.write("sys/apps/"+dir, fields{"identity": "approle"})["app"].(fields)
			sensitivity, age := client.SetSensitivity(env.sensitivity), s.age/env.ageDivisor
			database := fields{"host": "db." + env.name + "." + domain, "username": s.name}
			for _, age := range []time.Duration{age + 180*day, age} {
				database["password"] = rand.Text()
				c.put(dir+"/database", "db-credential", database, age, sensitivity)
			}
			key := sharedKey
			if env.name == "dev" {
				key = rand.Text()
			}
			c.put(dir+"/"+s.vendor, "api-key", fields{"api_key": key}, age, sensitivity)
			if env.name != "staging" {
				c.put(dir+"/session", "password", fields{"password": rand.Text()}, age/5, sensitivity)
			}
			c.addVariables(s, env.name, env.sensitivity)
			c.startService(app["role"], dir, "config", "database", s.vendor)
		}
	}
	c.put("legacy/ftp", "password", fields{"password": rand.Text()}, 700*day, client.SetDescription("Imported from a server"))
	c.put("platform/ci/prod/registry", "token", fields{"token": rand.Text()}, 80*day, client.SetExpires(time.Now().Add(9*day)),
		client.SetOwner("platform"), client.SetEnvironment("prod"), client.SetSensitivity("high"))
}

// addVariables writes two versions, and leaves a gap in production.
func (c *company) addVariables(s service, environment, sensitivity string) {
	dir := path.Join(s.team, s.name, environment)
	c.write("sys/variables/"+dir, fields{"sensitivity": sensitivity, "set": []fields{
		{"name": "METRICS_URL", "value": "https://metrics." + domain},
		{"name": "WEBHOOK_SECRET", "value": rand.Text()},
	}})
	url := fmt.Sprintf("postgres://%s:${secret/%s/database#password|url}@db.%s.%s/%[1]s", s.name, dir, environment, domain)
	set := []fields{{"name": "DATABASE_URL", "value": url, "reference": true}}
	if environment != "prod" {
		set = append(set, fields{"name": "FEATURE_FLAGS_KEY", "value": rand.Text()})
	}
	c.write("sys/variables/"+dir, fields{"set": set, "grant": true})
}

func (c *company) put(name string, class client.Class, value fields, age time.Duration, options ...client.PutOption) {
	c.do(func() error {
		options = append(options, client.SetClass(class), client.ChangedAt(time.Now().Add(-age)))
		_, err := c.operator.KV("").Put(c.ctx, name, client.Object(value), options...)
		return err
	})
}

func (c *company) get(caller *client.Client, name, field string) (value string) {
	c.do(func() error {
		s, err := caller.KV("").Get(c.ctx, name)
		if err == nil {
			value = s.Field(field)
		}
		return err
	})
	return value
}

// startService reads secrets as an app, which makes the app one of their readers.
func (c *company) startService(role any, dir string, secrets ...string) {
	name, _ := role.(string)
	credential := fields{
		"role_id":   c.read("auth/approle/role/" + name + "/role-id")["role_id"],
		"secret_id": c.write("sys/apps/"+dir+"/credential", fields{})["credential"],
	}
	c.loggedIn("auth/approle/login", credential, func(app *client.Client) {
		for _, secret := range secrets {
			c.get(app, dir+"/"+secret, "")
		}
	})
}
