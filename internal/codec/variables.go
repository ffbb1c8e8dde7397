package codec

import (
	"cmp"
	"maps"
	"net/url"
	"slices"
	"strings"
)

// Siblings are what the variables beside a password say about its account, as DB_HOST and DB_USER
// do for DB_PASSWORD.
type Siblings struct {
	// Accounts begin with that of the main host. The others have hosts such as DB_REPLICA_HOST. It
	// is empty unless a variable has the username.
	Accounts []Account
	// UserVariable is the variable that is the username, if there is one.
	UserVariable string
	// IsDatabase says that the names or values are those of a database, and not of another service.
	IsDatabase bool
}

var namesDatabase = matching(`db|database|datasource|sql`)

// SiblingsOf examines the variables beside a password. Kind is used if they name none.
func SiblingsOf(name string, variables map[string]string, kind string) (s Siblings) {
	prefix, isPassword := passwordPrefix(name)
	if !isPassword {
		return s
	}
	p, names := password{scope: new(scope), prefix: prefix}, map[string]string{}
	for other, value := range variables {
		p.scope.set(other, setting{value: value, exact: true})
		names[normalize(other)] = other
	}
	main := p.account(cmp.Or(kindOf(name), kind))
	if main == nil {
		return s
	}
	s.Accounts, s.IsDatabase = []Account{*main}, namesDatabase(prefix) || p.account(kindOf(name)) != nil
	for key := range strings.FieldsSeq(userKeys) {
		s.UserVariable = cmp.Or(s.UserVariable, names[prefix+key])
	}
	for _, key := range slices.Sorted(maps.Keys(names)) {
		if a := p.otherHost(key, *main); a != nil {
			s.Accounts = append(s.Accounts, *a)
		}
	}
	return s
}

// otherHost returns the account at the host in a key such as "dbreadhost", unless that host has a
// login of its own.
func (p password) otherHost(key string, main Account) *Account {
	prefix, isHost := strings.CutSuffix(key, "host")
	if !isHost || p.prefix == "" || prefix == p.prefix {
		return nil
	}
	other := password{scope: p.scope, prefix: prefix}
	hasLogin := other.sibling("password passwd pass pwd").value+other.sibling(userKeys).value != ""
	if !strings.HasPrefix(prefix, p.prefix) || hasLogin || other.sibling("host").value == "" {
		return nil
	}
	main.Host, main.Socket = other.sibling("host").value, ""
	main.Port = cmp.Or(other.sibling("port").value, main.Port)
	main.Database = cmp.Or(other.sibling("database name").value, main.Database)
	return main.complete()
}

// Span is the place of a part in a connection string.
type Span struct {
	Start, End int
	// InURL says that the part is percent-encoded.
	InURL bool
}

// UserSpan finds the username in a URL or connection string. It tries each occurrence, because the
// host or the database often has the same name.
func UserSpan(text string) (_ Span, found bool) {
	const other = "another_user"
	c := connectionOf(text)
	if c.User == "" || len(text) > 16*maxSibling {
		return Span{}, false
	}
	for _, spelled := range []string{c.User, url.QueryEscape(c.User), url.PathEscape(c.User)} {
		for start := range len(text) {
			if !strings.HasPrefix(text[start:], spelled) {
				continue
			}
			end := start + len(spelled)
			if changed, _ := AccountIn(text[:start] + other + text[end:]); changed.User == other {
				return Span{start, end, c.scheme != ""}, true
			}
		}
	}
	return Span{}, false
}

// Hosts returns an account for each host of a list such as "db1:5432,db2:5432".
func (a Account) Hosts() (all []Account) {
	for host := range strings.SplitSeq(a.Host, ",") {
		one := a
		one.Host = host
		all = append(all, one.Split())
	}
	return all
}
