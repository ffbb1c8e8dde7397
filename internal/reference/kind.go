package reference

import (
	"bytes"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/object"
)

// Kind affects the reminders, marks and display of a variable, and never who can read it. The empty
// kind is that of a variable without a declaration.
type Kind string

// The kinds.
const (
	Credential Kind = "credential"
	Setting    Kind = "setting"
)

const duration = `([0-9]{1,5}(ms|[smhdwy])){1,3}`

var (
	credentialName = lazyregexp.New(`(?i)(pass|password|passwd|passphrase|pwd|secret|token|key|credential|salt|dsn)s?($|[^a-z])`)
	// otherCredentialName is too vague to search files with.
	otherCredentialName = lazyregexp.New(`(?i)webhook|(^|[^a-z])(pin|passcode|auth(orization)?_header)($|[^a-z])`)
	settingName         = lazyregexp.New(`(?i)[_.-](algorithm|dir|env|file|host|key_id|length|level|mode|name|path|prefix|region|ttl|type|user|username)$`)
	keyIDName           = lazyregexp.New(`(?i)[_.-]key_id$`)
	periodName          = lazyregexp.New(`(?i)[_.-](age|expiration|expires_in|expiry|interval|lifetime|timeout)$`)
	period              = lazyregexp.New(`(?i)^([0-9]{1,5}|` + duration + `)$`)
	noValue             = lazyregexp.New(`(?i)^(|null|true|false)$`)
	// settingValue is a short number, a duration, or a URL without a user or query.
	settingValue = lazyregexp.New(`(?i)^([0-9]{1,5}|` + duration + `|[a-z][a-z0-9+.:-]*://[^@?;\s]*)$`)
	// knownSetting matches NAME=value where neither the name nor the value would suffice.
	knownSetting = lazyregexp.New(`^([^=]*[_.-])?(` +
		`TZ=(UTC|GMT|[A-Z][a-z]{2,9}(/[A-Z][A-Za-z_]{1,14}){1,2})|(LANG|LC_ALL|LOCALE)=(C|[a-z]{2}([_-][A-Z]{2})?)(\.(?i:utf-?8))?|CURRENCY=[A-Z]{3}|` +
		`(?i:bucket)=[a-z]{2,12}([.-]([a-z]{1,12}|[0-9]{1,4})){0,7}|` +
		`(?i:from|from_address|from_email)=[a-z]{1,12}([._-][a-z]{1,12})?@[a-z0-9.-]+\.[a-z]+|` +
		`(?i:adapter|connection|driver|mailer|store)=(array|cookie|database|file|local|log|mariadb|memcached|mysql|pgsql|postgres|postgresql|redis|s3|smtp|sqlite|sqlsrv|sqs|sync))$`)
	longSegment = lazyregexp.New(`://[^/#]*[/#].*[^/]{16}`)
	// word includes dots, so that a host name is one word.
	word     = lazyregexp.New(`[\w.+~%-]{16,}`)
	readable = lazyregexp.New(`^([a-z_-]+|[a-z0-9.-]*\.[a-z]*|([A-Z]?[a-z]{2,})+)$`)
	// longPart is a part of a path, host or name that could be generated. A person would write a
	// writtenPart: a number, or words with at most two numbers, such as "secp256k1".
	longPart    = lazyregexp.New(`[^\s_./\\:@,{}-]{8,}`)
	writtenPart = lazyregexp.New(`^([0-9]{1,11}|([a-z]{0,24}|[A-Z]{1,16}|[a-z]{0,24}([A-Z][a-z]{2,16})+)[0-9]{0,5}([a-z]{0,8}|[A-Z]{1,4})[0-9]?)$`)
)

func namesCredential(name string) bool {
	return credentialName.MatchString(name) || otherCredentialName.MatchString(name)
}

func isSettingByName(name string, value []byte) bool {
	return IsCompanion([]byte(name)) || object.IsRemark([]byte(name)) || hasSettingName(name, value) || period.Match(value) && periodName.MatchString(name)
}

// hasSettingName reports whether the end of a name makes a value a setting. That is not so for a
// generated value whose name also suggests a credential, as JWT_SECRET_USER does. The ID of a key
// is generated too, but grants no access.
func hasSettingName(name string, value []byte) bool {
	if !settingName.MatchString(name) {
		return false
	}
	isGenerated := func(part []byte) bool { return !writtenPart.Match(part) }
	return !namesCredential(name) || keyIDName.MatchString(name) || !slices.ContainsFunc(longPart.FindAll(value, -1), isGenerated)
}

var companions = []string{"user", "username", "host", "port", "database", "dbname", "client_id", "public_key", "certificate", "chain"}

// IsCompanion reports whether a field accompanies a credential, and grants no access.
func IsCompanion(name []byte) bool {
	return slices.ContainsFunc(companions, func(c string) bool { return len(c) == len(name) && bytes.EqualFold([]byte(c), name) })
}

// Classify returns the credentials in a variable: those embedded in its value, or the whole value.
// A setting has none. Recognized is false if the value is a credential only because nothing shows
// that it is a setting. See docs/internals/design/secrets.md#settings-and-credentials.
func Classify(name string, value []byte, declared Kind) (credentials [][]byte, recognized bool) {
	value = bytes.TrimSpace(value)
	switch embedded, isTemplate := Embedded(value); {
	case len(embedded) > 0:
		return embedded, true
	case declared == Setting || len(value) == 0:
		return nil, true
	case declared == Credential:
	case isTemplate, noValue.Match(value), isSettingByName(name, value):
		return nil, true
	case namesCredential(name):
	case settingValue.Match(value) && !longSegment.Match(value), len(value) < 128 && knownSetting.MatchString(name+"="+string(value)):
		return nil, true
	default:
		return [][]byte{value}, false
	}
	return [][]byte{value}, true
}

// InText returns the credentials in the text between the targets of a reference: embedded
// passwords, or else long words that look generated. Around an issued credential, those are its
// address.
func InText(r *conclavev1.Reference, declared Kind) (credentials [][]byte) {
	const target = "${TARGET}"
	var text []byte
	for _, p := range r.Parts {
		if text = append(text, p.Text...); p.Field != "" {
			text = append(text, target...)
		}
	}
	credentials, _ = Embedded(text)
	credentials = slices.DeleteFunc(credentials, func(c []byte) bool { return bytes.Contains(c, []byte(target)) })
	if len(credentials) > 0 || declared == Setting || declared == "" && Roles(r) != nil {
		return credentials
	}
	for _, match := range word.FindAllSubmatch(text, maxParts) {
		isScheme := bytes.Contains(text, []byte(string(match[0])+"://")) // such as postgresql+psycopg2
		if !isScheme && (declared == Credential || !readable.Match(match[0])) {
			credentials = append(credentials, match[0])
		}
	}
	return credentials
}
