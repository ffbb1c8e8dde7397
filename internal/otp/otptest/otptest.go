// Package otptest is an authenticator app for tests.
package otptest

import (
	"cmp"
	"encoding/base32"
	"net/url"
	"strconv"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/otp"
)

// Code returns the passcode of an otpauth:// URL at a time.
func Code(t testing.TB, address string, at time.Time) string {
	t.Helper()
	u, err := url.Parse(address)
	if err != nil {
		t.Fatal(err)
	}
	query := u.Query()
	digits, _ := strconv.Atoi(cmp.Or(query.Get("digits"), "6")) // Check rejects the result of a failure
	period, _ := strconv.Atoi(cmp.Or(query.Get("period"), "30"))
	secret, err := base32.StdEncoding.WithPadding(base32.NoPadding).DecodeString(query.Get("secret"))
	k := otp.Key{Secret: secret, Algorithm: cmp.Or(query.Get("algorithm"), "SHA1"), Digits: uint32(digits), Period: int64(period)}
	if err := cmp.Or(err, k.Check()); err != nil || len(secret) == 0 {
		t.Fatalf("the URL has no valid key: %v", err)
	}
	return k.Code(at.Unix() / k.Period)
}
