package policy

import (
	"strconv"

	"github.com/conclave-secrets/conclave/crypto/password"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// ParsePassword reads how passwords are to be made, in the language of the other policies:
//
//	length = 20
//	rule "charset" {
//	  charset   = "abcdefghijklmnopqrstuvwxyz"
//	  min-chars = 1
//	}
func ParsePassword(text string) (*password.Rules, error) {
	if len(text) > maxText {
		return nil, fault.New(fault.Invalid, "a password policy must be at most %d KiB", maxText>>10)
	}
	items, malformed := read(text)
	if malformed != nil {
		return nil, fault.New(fault.Invalid, "%s", malformed)
	}
	var err error
	r := new(password.Rules)
	for _, it := range items {
		switch {
		case it.key == "length" && r.Length == 0:
			if r.Length, err = wholeNumber(it.value); err != nil {
				return nil, err
			}
		case it.key == "rule":
			if err := addRules(r, it.value); err != nil {
				return nil, err
			}
		default:
			return nil, fault.New(fault.Invalid, `line %d: a password policy must consist of one length and rules such as rule "charset" { charset = "abc" }`, it.line)
		}
	}
	return r, nil
}

func wholeNumber(v value) (int, error) {
	n, err := strconv.Atoi(v.text)
	if err != nil || v.kind != isNumber && v.kind != isText {
		return 0, fault.New(fault.Invalid, "line %d: expected an integer", v.line)
	}
	return n, nil
}

// addRules takes rule "charset" { ... }, and the lists that JSON makes of several.
func addRules(r *password.Rules, v value) error {
	for _, one := range v.list {
		if err := addRules(r, one); err != nil {
			return err
		}
	}
	for _, it := range v.items {
		if it.key != "charset" {
			return fault.New(fault.Invalid, `line %d: the only supported rule type is "charset"`, it.line)
		}
		for _, body := range append(it.value.list, it.value) {
			if body.kind == isObject {
				if err := addCharset(r, body); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func addCharset(r *password.Rules, v value) (err error) {
	var c password.Charset
	for _, it := range v.items {
		switch {
		case it.key == "charset" && it.value.kind == isText:
			c.Characters = it.value.text
		case it.key == "min-chars":
			if c.Least, err = wholeNumber(it.value); err != nil {
				return err
			}
		default:
			return fault.New(fault.Invalid, "line %d: a charset rule accepts only charset (a string) and min-chars (a number)", it.line)
		}
	}
	r.Charsets = append(r.Charsets, c)
	return nil
}
