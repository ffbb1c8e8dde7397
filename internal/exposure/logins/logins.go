// Package logins compares the accounts that files name with those where a password was replaced.
package logins

import (
	"cmp"
	"net"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/codec"
)

// Account says where a password is used.
type Account = conclavev1.FindingAccount

var defaultPorts = map[string]string{"postgresql": "5432", "mysql": "3306"}

// DefaultPort returns that of a kind of database.
func DefaultPort(kind string) string { return defaultPorts[kind] }

// AnyMachine replaces the name of a machine if a local address leads to one database everywhere.
const AnyMachine = "any"

// IsLocal reports whether a host or socket means something else on each machine.
func IsLocal(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	ip := net.ParseIP(strings.Trim(host, "[]"))
	return host == "" || host[0] == '/' || strings.EqualFold(host, "localhost") || ip.IsLoopback() || ip.IsUnspecified()
}

// AccountOn returns the account that a file on a machine names. The machine is empty if unknown.
func AccountOn(machine string, a codec.Account) *Account {
	out := &Account{Kind: a.Kind, Host: cmp.Or(a.Socket, strings.ToLower(a.Host)), Port: a.Port, User: a.User}
	if out.Host != "" {
		out.Port = cmp.Or(a.Port, defaultPorts[a.Kind])
	}
	if IsLocal(out.Host) {
		out.Machine = cmp.Or(machine, codec.Unknown)
	}
	return out
}

// Covers reports whether replacing a password at one account replaces it at the account that a file
// names. Host names are not resolved.
func Covers(replaced, named *Account) bool {
	fits := func(r, n string) bool { return n == "" || n == r && n != codec.Unknown }
	host := func(a *Account) string {
		if a.Host == "127.0.0.1" && replaced.Kind != "mysql" { // which has separate accounts for the two
			return "localhost"
		}
		return a.Host
	}
	return (replaced.Kind == "" && replaced.Port != "" && replaced.Port == named.Port || fits(replaced.Kind, named.Kind)) &&
		fits(replaced.User, named.User) && fits(host(replaced), host(named)) &&
		fits(replaced.Port, named.Port) && (named.Host == "" || cmp.Or(named.Port, defaultPorts[replaced.Kind]) == replaced.Port) &&
		(replaced.Machine == "" || fits(replaced.Machine, named.Machine))
}

// Describe names accounts for people.
func Describe(accounts []*Account) string {
	var all []string
	for _, a := range accounts {
		text := strings.TrimSpace(a.Kind + " " + a.User)
		if a.Host == codec.Unknown {
			text = cmp.Or(text, "an account") + " at an unknown address"
		} else if a.Port != "" {
			text += " at " + net.JoinHostPort(a.Host, a.Port)
		} else if a.Host != "" {
			text += " at " + a.Host
		}
		if a.Machine != "" {
			text += " on " + a.Machine
		}
		all = append(all, strings.TrimSpace(text))
	}
	return strings.Join(all, ", ")
}
