package ldaptest

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

// CheckTransport tests the default of TLS in a configuration. newMount returns functions that write
// and read the configuration of a new mount, neither of which contacts a server.
func CheckTransport(t *testing.T, newMount func() (write func(map[string]any) error, read func() map[string]any)) {
	type fields = map[string]any
	const remote, fix = "ldap://ldap.example", "add allow_insecure=true"
	plain, other := fields{"url": remote, "allow_insecure": true}, fields{"userattr": "uid"}
	for name, c := range map[string]struct {
		writes []fields
		want   string
	}{
		"remote":                {[]fields{{"url": remote}, other}, "starttls"},
		"partly remote":         {[]fields{{"url": "ldaps://ldap.example,ldap://127.0.0.1," + remote}}, "starttls"},
		"ldaps":                 {[]fields{{"url": "ldaps://ldap.example", "starttls": false}}, ""},
		"loopback":              {[]fields{{"url": "ldap://localhost,ldap://[::1]"}, {"starttls": false}}, ""},
		"leaves loopback":       {[]fields{{"url": "ldap://localhost"}, {"url": remote}}, "starttls"},
		"Terraform":             {[]fields{{"url": remote, "starttls": false}}, fix},
		"gives up TLS":          {[]fields{{"url": remote}, {"starttls": false}}, fix},
		"gives up TLS, allowed": {[]fields{{"url": remote}, {"starttls": false, "allow_insecure": true}}, "allow_insecure"},
		"stored without TLS":    {[]fields{plain, other, {"url": remote, "starttls": false}}, "allow_insecure"},
		"made stricter":         {[]fields{plain, {"allow_insecure": false}}, "starttls"},
		"consent has ended":     {[]fields{plain, {"starttls": true}, {"starttls": false}}, fix},
	} {
		write, read := newMount()
		var err error
		for _, change := range c.writes {
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			in := fields{"binddn": "cn=conclave," + Base, "bindpass": Password(), "userdn": People}
			maps.Copy(in, change)
			err = write(in)
		}
		if c.want == fix {
			if err == nil || !strings.Contains(err.Error(), fix) {
				t.Errorf("%s: %v", name, err)
			}
			continue
		}
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		shown := read()
		enabled := slices.DeleteFunc([]string{"starttls", "allow_insecure"}, func(field string) bool { return shown[field] != true })
		if got := strings.Join(enabled, " "); got != c.want {
			t.Errorf("%s enables %q, want %q", name, got, c.want)
		}
	}
}
