package class

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"net/url"
	"slices"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/object"
)

// NoRotator says why no rotator applies to a set of variables. A rotator replaces one credential,
// and could neither keep the settings nor know which variables to replace.
const NoRotator = "no rotator applies to a set of variables: change them with 'conclave kv patch', or store the credential as a secret of its own"

// maxVariables bounds the digests that are stored next to a set.
const maxVariables = 10000

func variables(v Value) (int64, error) {
	if !v.Object {
		return 0, invalid("a set of variables must be a JSON object; import a .env file with 'conclave import env'")
	}
	count := 0
	for f := range object.Fields(v.Data) {
		if count++; count > maxVariables {
			return 0, invalid("a set can have at most %d variables; split it into several secrets", maxVariables)
		}
		if first := f.Value[0]; first == '{' || first == '[' {
			return 0, invalid("the value of a variable cannot be an object or an array; store it as a string")
		}
	}
	return 0, nil
}

var (
	credentialName = lazyregexp.New(`(?i)(pass|password|passwd|passphrase|pwd|secret|token|key|credential|salt|dsn)s?($|[^a-z])`)
	settingName    = lazyregexp.New(`(?i)[_.-](algorithm|dir|env|file|header|host|key_id|length|level|mode|name|path|prefix|region|ttl|type|user|username)$`)
	// A setting is empty, a boolean, a short number, a duration, or a URL without a user or query.
	settingValue = lazyregexp.New(`(?i)^(|null|true|false|[0-9]{1,5}|([0-9]{1,5}(ms|[smhdwy])){1,3}|[a-z][a-z0-9+.:-]*://[^@?;\s]*)$`)
	// Exactly one group matches, and it is the password.
	passwordInValue = lazyregexp.New(`(?i)://[^/@:\s]*:([^\s/?]+|[^@\s]+)@|(?:password|pwd)=(?:'([^']+)'|"([^"]+)"|([^;&\s]+))|^[^\s:@/]+:(.+)@(?:tcp|unix)\(`)
)

// Digest identifies the value of a variable. Store it only in encrypted records.
type Digest uint64

func digestOf(text []byte) Digest {
	sum := sha256.Sum256(text)
	return Digest(binary.BigEndian.Uint64(sum[:]))
}

// passwordsIn returns the passwords of a connection string, so that a new host does not pass for a
// new password.
func passwordsIn(text []byte) (found [][]byte) {
	if !mayHavePassword(text) {
		return nil
	}
	for _, groups := range passwordInValue.FindAllSubmatch(text, 4) {
		password := bytes.Join(groups[1:], nil)
		if decoded, err := url.PathUnescape(string(password)); err == nil && bytes.Contains(text, []byte("://")) {
			password = []byte(decoded)
		}
		found = append(found, password)
	}
	return found
}

// mayHavePassword keeps most writes from running passwordInValue, which is slow.
func mayHavePassword(text []byte) bool {
	if bytes.IndexByte(text, '@') >= 0 && bytes.IndexByte(text, ':') >= 0 {
		return true
	}
	for {
		i := bytes.IndexByte(text, '=')
		if i < 0 {
			return false
		}
		if end := text[max(i-3, 0):i]; bytes.EqualFold(end, []byte("pwd")) || bytes.EqualFold(end, []byte("ord")) {
			return true
		}
		text = text[i+1:]
	}
}

func passwordDigests(text []byte) (found []Digest) {
	for _, password := range passwordsIn(text) {
		found = append(found, digestOf(password))
	}
	return found
}

func (m Member) isSetting() bool {
	text := m.Text()
	return (settingValue.Match(text) || settingName.Match(m.name)) && embeddedIn(text) == nil
}

// Credentials returns the values of a set that look like credentials, and all of its values. If no
// value looks like a credential, every value that is not an obvious setting is treated as one.
func Credentials(v Value) (credentials, all []Digest) {
	if !v.Object { // a version from before the secret had this class
		all = append(passwordDigests(v.Data), digestOf(bytes.TrimSpace(v.Data)))
		return all, all
	}
	var unknown []Digest
	for f := range object.Fields(v.Data) {
		text, isText := object.Text(f.Value)
		if !isText {
			text = f.Value
		}
		text = bytes.TrimSpace(text)
		whole, passwords := digestOf(text), passwordDigests(text)
		all = append(append(all, whole), passwords...)
		switch {
		case len(passwords) > 0:
			credentials = append(credentials, passwords...)
		case bytes.Contains(text, []byte("PRIVATE KEY-----")):
			credentials = append(credentials, whole)
		case settingValue.Match(text) || settingName.MatchString(f.Name()):
		case credentialName.MatchString(f.Name()):
			credentials = append(credentials, whole)
		default:
			unknown = append(unknown, whole)
		}
	}
	if len(credentials) == 0 {
		return unknown, all
	}
	return credentials, all
}

// keepsCredential reports whether a set has any credential of an earlier one, under any name.
func keepsCredential(earlier, v Value) bool {
	credentials, _ := Credentials(earlier)
	_, all := Credentials(v)
	slices.Sort(all)
	return slices.ContainsFunc(credentials, func(d Digest) bool {
		_, found := slices.BinarySearch(all, d)
		return found
	})
}
