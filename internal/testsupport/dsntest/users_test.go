package dsntest_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/dsn"
	"github.com/conclave-secrets/conclave/internal/fingerprint"
	"github.com/conclave-secrets/conclave/internal/redact"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/testsupport/dsntest"
)

// Each user had its own patterns, and they disagreed with the drivers and with each other. The
// scanner and masking have tests with the same cases.
func TestEveryUserFindsTheDriversPassword(t *testing.T) {
	t.Parallel()
	cases := dsntest.Cases(t, dsntest.Punctuation)
	for user, passwordsOf := range map[string]func(text string) []string{
		"Split": func(text string) []string { return []string{dsn.Split(text).Password().Text} },
		"Passwords": func(text string) (all []string) {
			for _, p := range dsn.Passwords(text) {
				all = append(all, p.Text)
			}
			return all
		},
		"rotation": func(text string) []string {
			_, password := codec.AccountIn(text)
			return []string{password}
		},
		"adoption": func(text string) (all []string) {
			data, _ := json.Marshal([]string{text})
			file, _ := codec.Decode("a.json", data)
			for _, f := range file.Fields[1:] {
				all = append(all, f.Value)
			}
			return all
		},
		"references": func(text string) []string {
			found, _ := reference.Embedded([]byte(text))
			return []string{string(slices.Concat(found[:min(1, len(found))]...))}
		},
		"imported findings": func(text string) []string { return []string{string(fingerprint.Password([]byte(text)))} },
	} {
		for _, c := range cases {
			if got := passwordsOf(c.Text); !slices.Equal(got, []string{c.Password}) {
				t.Errorf("%s: %q in %s", user, got, c.Text)
			}
		}
	}
	for _, c := range cases {
		if !slices.ContainsFunc(fingerprint.Parts([]byte(c.Text)), func(p fingerprint.Part) bool { return string(p.Value) == c.Password }) {
			t.Errorf("no fingerprint has the password of %s", c.Text)
		}
		if account, _ := codec.AccountIn(c.Text); c.Shows(fmt.Sprint(account)) {
			t.Errorf("the account of %s is %v", c.Text, account)
		}
	}
}

// Rotation stores the text around a password in the clear, and puts each new password between.
func TestRotationReplacesTheWholePassword(t *testing.T) {
	t.Parallel()
	for _, c := range dsntest.Cases(t, dsntest.Punctuation) {
		around := codec.AroundPassword(c.Text)
		if around.Ambiguous && c.Password != c.Head+c.Tail {
			continue // it is rejected
		}
		if around.Before+c.Spelled+around.After != c.Text || around.Password != c.Password {
			t.Errorf("%s is divided into %+v", c.Text, around)
		}
	}
}

func TestRedactionKeepsNoPassword(t *testing.T) {
	t.Parallel()
	check := func(c dsntest.Case, context string) {
		t.Helper()
		got, want := redact.Text(fmt.Sprintf(context, c.Text)), fmt.Sprintf(context, strings.Replace(c.Text, c.Spelled, "hidden", 1))
		mayHideMore := context != "%s" && strings.Contains(c.Spelled, "@") // it can end an earlier login
		isRight := got == want || mayHideMore && !c.Shows(got)
		if !isRight || redact.Text(got) != got {
			t.Errorf("%s becomes %s", fmt.Sprintf(context, c.Text), got)
		}
	}
	for _, c := range dsntest.Cases(t, dsntest.Punctuation) {
		if !strings.Contains(c.Spelled, ", ") { // which separates the items of a list
			check(c, "%s")
		}
	}
	// In other text, some characters before a space or another one are the end of a password.
	for _, characters := range []string{"!#$%&'()*+,-./:;<=>?@[\\]^_`{|}~é", " !#%&/=?@", `"!#/:=@`} {
		for _, c := range dsntest.Cases(t, characters) {
			for _, context := range []string{"at 10:30 I pasted %s into a chat", `open "%s": denied`, "a, DSN=%s, b"} {
				check(c, context)
			}
		}
	}
}
