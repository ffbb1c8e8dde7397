package totp

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

const maxURL = 8 << 10

// parseURL sets the fields that a URL such as this one has:
//
//	otpauth://totp/Example:ann@example.com?secret=JBSWY3DPEHPK3PXP&issuer=Example&digits=8
//
// The errors of package url quote the URL, and so are never passed on.
func parseURL(text string, into *conclavev1.TOTPKeyRequest) error {
	if len(text) > maxURL {
		return invalid("url must have at most %d bytes", maxURL)
	}
	u, err := url.Parse(strings.TrimSpace(text))
	if err != nil || u.Scheme != "otpauth" || !strings.EqualFold(u.Host, "totp") {
		return invalid("url must be a valid URL that starts with otpauth://totp/; counter-based keys (hotp) are not supported")
	}
	query, err := url.ParseQuery(u.RawQuery)
	if err != nil { // a parameter that is dropped would silently produce wrong codes
		return invalid("cannot parse the parameters of url; check for &amp; instead of &, and for an unescaped %% or ;")
	}
	for _, name := range []string{"secret", "algorithm", "digits", "period"} {
		if len(slices.Compact(query[name])) > 1 {
			return invalid("url has the parameter %s twice, with different values", name)
		}
	}
	if into.Key = cmp.Or(query.Get("secret"), into.Key); into.Key == "" {
		return invalid("url has no parameter secret; put the URL in quotes, and escape a # in it as %%23")
	}
	into.Algorithm = cmp.Or(strings.ToUpper(query.Get("algorithm")), into.Algorithm)
	if digits := query.Get("digits"); digits != "" {
		n, _ := strconv.ParseUint(digits, 10, 32) // checkKey rejects the result of a failure
		into.Digits = new(uint32(n))
	}
	if period := query.Get("period"); period != "" {
		n, _ := strconv.ParseUint(period, 10, 32)
		into.Period = &n
	}
	issuer, account := splitLabel(strings.TrimPrefix(u.Path, "/"), query.Get("issuer"))
	into.Issuer, into.AccountName = cmp.Or(issuer, into.Issuer), cmp.Or(account, into.AccountName)
	return nil
}

// splitLabel takes "issuer:account" apart. The issuer parameter takes precedence, and can contain a
// colon itself.
func splitLabel(label, parameter string) (issuer, account string) {
	account, found := strings.CutPrefix(label, parameter+":")
	if !found {
		if issuer, account, found = strings.Cut(label, ":"); !found {
			issuer, account = "", label
		}
	}
	return strings.TrimSpace(cmp.Or(parameter, issuer)), strings.TrimSpace(account)
}

func (k *key) url() string { return k.generator().URL(k.Issuer, k.AccountName) }
