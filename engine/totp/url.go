package totp

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"image"
	"image/color"
	"image/png"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/boombuler/barcode/qr"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

const (
	maxURL    = 8 << 10
	maxQRSize = 1000
	// quietZone is the margin that scanners need around a QR code, in modules.
	quietZone = 4
)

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

func (k *key) url() string {
	query := url.Values{
		"secret": {k.Key}, "issuer": {k.Issuer}, "algorithm": {k.Algorithm},
		"digits": {strconv.Itoa(int(k.GetDigits()))}, "period": {strconv.FormatInt(k.period, 10)},
	}
	// Some apps show "+" as it is, so a space is %20.
	return (&url.URL{Scheme: "otpauth", Host: "totp", Path: "/" + k.Issuer + ":" + k.AccountName, RawQuery: strings.ReplaceAll(query.Encode(), "+", "%20")}).String()
}

// qrCode returns a square PNG image in base64.
func qrCode(text string, pixels uint32) (string, error) {
	code, err := qr.Encode(text, qr.M, qr.Unicode)
	if err != nil {
		return "", invalid("issuer and account_name are too long for a QR code; shorten them or set qr_size=0")
	}
	modules := code.Bounds().Dx()
	if least := modules + 2*quietZone; pixels < uint32(least) || pixels > maxQRSize {
		return "", invalid("qr_size must be 0, or between %d and %d for this key", least, maxQRSize)
	}
	size := int(pixels)
	scale := size / (modules + 2*quietZone)
	margin := (size - modules*scale) / 2
	picture := image.NewPaletted(image.Rect(0, 0, size, size), color.Palette{color.White, color.Black})
	for y := range modules * scale {
		for x := range modules * scale {
			if gray, _, _, _ := code.At(x/scale, y/scale).RGBA(); gray == 0 {
				picture.SetColorIndex(margin+x, margin+y, 1)
			}
		}
	}
	var b bytes.Buffer
	err = png.Encode(&b, picture)
	return base64.StdEncoding.EncodeToString(b.Bytes()), err
}
