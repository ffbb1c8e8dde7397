package userpass

import (
	"cmp"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/secure/precis"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	passwords "github.com/conclave-secrets/conclave/crypto/password"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	minLength   = 8
	maxPassword = 1024
)

// common are passwords that are long enough and yet among the first that anybody tries.
const common = ` password password1 password12 password123 passw0rd p@ssword p@ssw0rd 12345678 123456789 1234567890 0123456789 11111111 00000000 87654321
 qwertyui qwertyuiop qwerty123 1q2w3e4r 1qaz2wsx asdfghjkl zxcvbnm123 abcd1234 abc12345 iloveyou sunshine princess football baseball
 superman trustno1 letmein1 welcome1 welcome123 changeme changeme1 changeme123 administrator admin123 adminadmin rootroot secret123 test1234 testtest
 starwars whatever computer internet michelle jennifer 12341234 123123123 `

// opaque puts a password in its one form, so that it is the same from every keyboard (OpaqueString
// of RFC 8265). One that is too long is not even looked at: it takes a second of a core for what a
// stranger can send at once.
func opaque(password string) (string, bool) {
	if len(password) > maxPassword {
		return "", false
	}
	s, err := precis.OpaqueString.String(password)
	return s, err == nil
}

// normal is the form of a password that is hashed. What has none stays as it is, and cannot be that
// of a user.
func normal(password string) string {
	if s, ok := opaque(password); ok {
		return s
	}
	return password
}

// rules judge a new password for the user that a call is about.
func rules(call *engine.Call, password string) error {
	config, _, err := engine.Load(call.Tx, configPath, new(conclavev1.UserpassConfig))
	if err != nil {
		return err
	}
	name, _ := engine.UserName(call.Path)
	policy, err := policyOf(call, config)
	if err != nil {
		return err
	}
	return check(config, policy, name, password)
}

// policyOf returns the password policy of a method, nil if it has none.
func policyOf(call *engine.Call, c *conclavev1.UserpassConfig) (*passwords.Rules, error) {
	if c.PasswordPolicy == "" {
		return nil, nil
	}
	policy, err := engine.PasswordRules(call, c.PasswordPolicy)
	if fault.Is(err, fault.NotFound) {
		err = fault.New(fault.Invalid, "password_policy of the auth method: %s", err)
	}
	return policy, err
}

// check refuses a new password by the rules. It says which one, and nothing of the password. A
// password policy takes the place of the rules that hold by default.
func check(c *conclavev1.UserpassConfig, policy *passwords.Rules, name, password string) error {
	least, forbidden := cmp.Or(int(c.PasswordMinLength), minLength), append([]string{name}, c.PasswordForbiddenWords...)
	if policy != nil {
		least, forbidden = max(policy.Length, int(c.PasswordMinLength)), c.PasswordForbiddenWords
		if set := policy.Lacking([]rune(password)); set != nil {
			return fault.New(fault.Invalid, "the password must contain at least %d of %s", set.Least, set.Characters)
		}
	}
	if _, ok := opaque(password); !ok {
		return fault.New(fault.Invalid, "the password must be at most %d bytes of letters, digits, symbols and spaces", maxPassword)
	}
	if utf8.RuneCountInString(password) < least {
		return fault.New(fault.Invalid, "the password must have at least %d characters (password_policy or password_min_length in the config of the auth method)", least)
	}
	if classes(password) < int(c.PasswordMinClasses) {
		return fault.New(fault.Invalid, "the password must use at least %d character classes: lowercase, uppercase, digits, others", c.PasswordMinClasses)
	}
	lower := strings.ToLower(password)
	if policy == nil && strings.Contains(common, " "+lower+" ") {
		return fault.New(fault.Invalid, "this password is too common; choose another")
	}
	for _, word := range forbidden {
		if utf8.RuneCountInString(word) > 2 && strings.Contains(lower, strings.ToLower(word)) {
			return fault.New(fault.Invalid, "the password must not contain the username or a forbidden word")
		}
	}
	return nil
}

func classes(password string) (n int) {
	for _, class := range []func(rune) bool{
		unicode.IsLower, unicode.IsUpper, unicode.IsDigit,
		func(r rune) bool { return !unicode.IsLower(r) && !unicode.IsUpper(r) && !unicode.IsDigit(r) },
	} {
		if strings.ContainsFunc(password, class) {
			n++
		}
	}
	return n
}
