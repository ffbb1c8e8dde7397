package scan

import (
	"cmp"
	"slices"
	"strings"
	"unicode"

	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/scan/internal/credfile"
)

const (
	// accountReach is how many bytes before and after a password can describe its account.
	accountReach = 300
	maxAccounts  = 16
)

var (
	connectionWord   = lazyregexp.New("[A-Za-z][\\w+.-]*(?:://|:[^\\s\"'@]+@(?:[\\w-]*\\(|(?:tcp)?/))[^\\s\"'`<>]+")
	passwordKey      = lazyregexp.New(`(?i)([\w.]*?)(?:pass(?:word|wd)?|pwd?)\W*$`)
	accountSetting   = lazyregexp.New(`(?i)([\w.]*?)(host|server|port|user)(?:name| id)?["'\]]* *(?:=>|[=:>]|["'],) *["']?([^\s"',;)<]+)`)
	accountFlag      = lazyregexp.New(`(?:^|\s)()(--(?:host|port|user|username)[ =]|-[huU] ?|-[pP] ?)["']?([^\s"']+)`)
	clientVariable   = lazyregexp.New(`\b(?:PGPASSWORD|MYSQL_PWD)\W*$`)
	exportedVariable = lazyregexp.New(`\bexport +(?:PGPASSWORD|MYSQL_PWD)\W*$`)
	netrcLogin       = lazyregexp.New(`machine\s+(\S+)\s+login\s+(\S+)\s+password\W+$`)
	plainPart        = lazyregexp.New(`^[\w./:@+-]{0,200}$`)
)

// withAccounts adds distinct accounts. An unknown one stands for those beyond the limit.
func withAccounts(all []codec.Account, more ...codec.Account) []codec.Account {
	for _, a := range more {
		if a.Database, a.TLS = "", ""; len(all) >= maxAccounts && !slices.Contains(all, a) {
			a = codec.Account{Host: codec.Unknown}
		}
		if a.Host+a.Socket+a.Port+a.User != "" && !slices.Contains(all, a) {
			all = append(all, a)
		}
	}
	return all
}

// setAccounts guesses the accounts that no decoder has found, as in logs and scripts, and removes
// what may be secret. A value in an issuer's format is one credential wherever it is used.
func setAccounts(text []byte, all []*candidate) {
	for i, c := range all {
		if c.rank != rankRule {
			c.accounts = accountsAround(text, c)
		}
		nearby := all[max(i-50, 0):min(i+50, len(all))]
		for k := range c.accounts {
			a := &c.accounts[k]
			for _, part := range []*string{&a.Host, &a.Socket, &a.Port, &a.User} {
				if !plainPart.MatchString(*part) || slices.ContainsFunc(nearby, func(o *candidate) bool {
					return o.value != "" && strings.Contains(strings.ToLower(*part), strings.ToLower(cmp.Or(o.exact, o.value)))
				}) {
					*part = codec.Unknown
				}
			}
			if credfile.MayBeKey(a.User) {
				a.User = codec.Unknown
			}
		}
	}
}

// accountsAround adds to the decoded accounts. One too many only keeps a leak open.
func accountsAround(text []byte, c *candidate) []codec.Account {
	unknown := codec.Account{Host: codec.Unknown}
	if c.Decoded && c.Class == credfile.DBCredential { // the encoding hides its address
		return withAccounts(c.accounts, unknown)
	}
	before, after := string(text[max(c.Span.Start-accountReach, 0):c.Span.Start]), string(text[c.End:min(c.End+accountReach, len(text))])
	window := before + "X" + after // so that no piece of the password is read as something else
	var users []codec.Account
	for _, at := range connectionWord.FindAllStringIndex(window, -1) {
		word := window[at[0]:at[1]]
		a, password := codec.AccountIn(word)
		switch inside := at[0] < len(before) && len(before) < at[1]; {
		case inside && (strings.Count(word, "://") > 1 || password != "X" && c.accounts == nil):
			return withAccounts(c.accounts, unknown)
		case inside && c.accounts != nil:
			return c.accounts
		case inside:
			return withAccounts(nil, a)
		case a.IsDatabase() && (password == "" && (c.accounts == nil || a.User != "") || strings.ContainsAny(password, "${")):
			users = append(users, a) // it takes its password from elsewhere
		}
	}
	all := c.accounts
	if all == nil {
		all = withAccounts(nil, accountBeside(before, after, c))
	}
	hostless := c.accounts == nil && (all == nil || all[0].Host+all[0].Socket == "")
	// An exported password applies to commands at any distance.
	if hostless && users == nil && clientVariable.MatchString(before) || len(after) == accountReach && exportedVariable.MatchString(before) {
		all = withAccounts(all, unknown)
	}
	if len(users) > 0 && (c.Class == credfile.Password || c.Class == credfile.DBCredential || passwordKey.MatchString(before)) {
		all = withAccounts(all, users...)
	}
	return all
}

// accountBeside reads the settings and flags around a password.
func accountBeside(before, after string, c *candidate) codec.Account {
	head := before[strings.LastIndexByte(before, '\n')+1:]
	tail, _, _ := strings.Cut(after, "\n")
	line := head + "X" + tail
	switch fields := strings.Split(strings.ReplaceAll(head, "*", ""), ":"); {
	case c.Rule.ID == "pgpass" && len(fields) == 5:
		return codec.Account{Kind: "postgresql", Host: fields[0], Port: fields[1], User: fields[3]}.Split()
	case c.Rule.ID == "netrc":
		if m := netrcLogin.FindStringSubmatch(before); m != nil {
			return codec.Account{Host: m[1], User: m[2]}.Split()
		}
		return codec.Account{Host: codec.Unknown}
	}
	key := passwordKey.FindStringSubmatch(head)
	if key == nil && c.Class != credfile.Password && c.Class != credfile.DBCredential {
		return codec.Account{}
	}
	forClients := clientVariable.MatchString(head)
	settings := accountFlag.FindAllStringSubmatch(line, -1)
	if key != nil {
		if settings == nil && !strings.ContainsFunc(tail, unicode.IsLetter) { // it applies to the commands after it
			settings = accountFlag.FindAllStringSubmatch(after, -1)
		}
		named := accountSetting.FindAllStringSubmatch(before+"X"+after, -1)
		settings = append(settings, slices.DeleteFunc(named, func(m []string) bool {
			return !strings.EqualFold(m[1], key[1]) && (m[1] != "" || !forClients) // as in psql "host=db"
		})...)
	}
	var a codec.Account
	for _, m := range settings {
		part := map[byte]*string{'h': &a.Host, 's': &a.Host, 'p': &a.Port, 'u': &a.User}[strings.ToLower(strings.TrimLeft(m[2], "-"))[0]]
		if part == nil || part == &a.Port && m[2][0] == '-' && (len(m[3]) > 5 || strings.Trim(m[3], "0123456789") != "") { // -p can also be a password
			continue
		}
		value, _, _ := strings.Cut(m[3], ":X") // curl takes both in one flag
		if *part != "" && *part != value || part == &a.Host && strings.Contains(value, "@") || part == &a.User && strings.Contains(value, ":") || strings.Contains(value, "//") {
			value = codec.Unknown
		}
		*part = value
	}
	return a.Split()
}
