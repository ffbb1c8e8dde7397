package demo

func (c *company) addCertificates() {
	c.write("sys/mounts/pki", fields{"type": "pki", "description": "CA for " + domain, "config": fields{"max_lease_ttl": "3650d"}})
	c.write("pki/root/generate/internal", fields{"common_name": "Example Root CA", "issuer_name": "root", "key_type": "ec", "ttl": "3650d"})
	const name = "Example Services CA"
	request := c.write("pki/intermediate/generate/internal", fields{"common_name": name, "key_type": "ec"})
	signed := c.write("pki/issuer/root/sign-intermediate", fields{
		"csr": request["csr"], "common_name": name, "ttl": "365d", "permitted_dns_domains": []string{domain},
	})
	imported, _ := c.write("pki/issuers/import/cert", fields{"pem_bundle": signed["certificate"]})["imported_issuers"].([]any)
	for _, id := range imported {
		c.write("pki/config/issuers", fields{"default": id})
	}
	c.call(c.operator, "patch", "pki/issuer/default", fields{"issuer_name": "services"})
	c.write("pki/roles/web", fields{"allowed_domains": []string{domain}, "allow_subdomains": true, "key_type": "ec", "ttl": "24h", "max_ttl": "90d"})
	issue := func(host, ttl string) fields {
		return c.write("pki/issue/web", fields{"common_name": host + "." + domain, "ttl": ttl})
	}
	for host, ttl := range map[string]string{"checkout": "24h", "ledger": "6d", "storefront": "19d", "shipping": "45d", "mailer": "62d", "vpn": "88d"} {
		issue(host, ttl)
	}
	c.write("pki/revoke", fields{"serial_number": issue("retired", "30d")["serial_number"]})
}

func (c *company) addKeys() {
	c.write("sys/mounts/transit", fields{"type": "transit", "description": "Encryption and signing keys"})
	c.write("transit/keys/card-numbers", fields{"owner": "payments", "environment": "prod", "sensitivity": "high"})
	c.write("transit/keys/releases", fields{"type": "ed25519", "owner": "platform", "environment": "prod", "sensitivity": "high"})
}
