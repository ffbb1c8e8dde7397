// Package otp implements time-based one-time passwords (RFC 6238) for login MFA, the userpass auth
// method and the TOTP secrets engine.
package otp

import (
	"crypto/hmac"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base32"
	"encoding/binary"
	"fmt"
	"hash"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

var algorithms = map[string]func() hash.Hash{"SHA1": sha1.New, "SHA256": sha256.New, "SHA512": sha512.New}

// Key is a secret with its parameters.
type Key struct {
	Secret    []byte
	Algorithm string
	Digits    uint32
	// Period is the length of a time step, in seconds.
	Period int64
	// Skew is the number of steps by which clocks can differ.
	Skew uint32
}

// Check rejects invalid parameters. The other methods require valid ones.
func (k Key) Check() error {
	switch {
	case algorithms[k.Algorithm] == nil:
		return fault.New(fault.Invalid, "algorithm must be SHA1, SHA256 or SHA512")
	case k.Digits != 6 && k.Digits != 8:
		return fault.New(fault.Invalid, "digits must be 6 or 8")
	case k.Period <= 0 || k.Period > 24*3600:
		return fault.New(fault.Invalid, "period must be between 1s and 24h")
	case k.Skew > 1:
		return fault.New(fault.Invalid, "skew must be 0 or 1")
	}
	return nil
}

// Code is RFC 4226, section 5.3, with the time step as the counter.
func (k Key) Code(step int64) string {
	h := hmac.New(algorithms[k.Algorithm], k.Secret)
	h.Write(binary.BigEndian.AppendUint64(nil, uint64(step)))
	sum := h.Sum(nil)
	digits := fmt.Sprintf("%010d", binary.BigEndian.Uint32(sum[sum[len(sum)-1]&0xf:])&0x7fffffff)
	return digits[10-k.Digits:]
}

// Match returns the latest time step around a Unix time that has the code.
func (k Key) Match(code string, now int64) (step int64, ok bool) {
	current, skew := now/k.Period, int64(k.Skew)
	for s := current - skew; s <= current+skew; s++ {
		if hmac.Equal([]byte(k.Code(s)), []byte(code)) {
			step, ok = s, true
		}
	}
	return step, ok
}

// Accept verifies the passcode of a login. Used is the last accepted time step. The caller commits
// it with the login, so that no node accepts that passcode or an earlier one again.
func (k Key) Accept(passcode string, now time.Time, used *int64) bool {
	step, ok := k.Match(Normalize(passcode), now.Unix())
	if !ok || step <= *used {
		return false
	}
	if !inject.Off("passcode-once") {
		*used = step
	}
	return true
}

// Normalize removes the grouping with which people type a passcode or a recovery code.
func Normalize(passcode string) string {
	return strings.ToLower(strings.NewReplacer(" ", "", "-", "").Replace(passcode))
}

// URL returns what an authenticator app imports.
func (k Key) URL(issuer, account string) string {
	query := url.Values{
		"secret": {base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(k.Secret)}, "issuer": {issuer}, "algorithm": {k.Algorithm},
		"digits": {strconv.Itoa(int(k.Digits))}, "period": {strconv.FormatInt(k.Period, 10)},
	}
	// Some apps show "+" as it is, so a space is %20.
	u := url.URL{Scheme: "otpauth", Host: "totp", Path: "/" + issuer + ":" + account, RawQuery: strings.ReplaceAll(query.Encode(), "+", "%20")}
	return u.String()
}

// LongestLock is the maximum of LockSeconds. It allows 24 guesses a day.
const LongestLock = 3600

// LockSeconds returns how long a key is locked: a minute, doubled for each wrong code beyond the
// one that first locked it.
func LockSeconds(beyond uint64) int64 { return min(int64(60)<<min(beyond, 6), LongestLock) }
