package ca

import (
	"crypto/x509"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestIdentifyIsStrict(t *testing.T) {
	t.Parallel()
	for uris, want := range map[string]string{
		"conclave://c1/node/n1/17":                "ok",
		"conclave://c1/operator/alice":            "ok",
		"conclave://c1/client/a.b_c-d@e":          "ok",
		"conclave://c1/client/x spiffe://other/x": "ok",
		"":                     "",
		"spiffe://c1/client/x": "",
		"https://c1/client/x":  "",
		"conclave://c1/client/x conclave://c1/client/y":       "",
		"conclave://c1/client/x conclave://c1/client/x":       "",
		"conclave://c1/client/x conclave://c1/authority":      "",
		"conclave://c1/client":                                "",
		"conclave://c1/client/":                               "",
		"conclave://c1/client/x/":                             "",
		"conclave://c1/client/x/1":                            "",
		"conclave://c1/client/x/0":                            "",
		"conclave://c1//client/x":                             "",
		"conclave://c1/root/x":                                "",
		"conclave://c1/none/x":                                "",
		"conclave://c1/Client/x":                              "",
		"conclave://c1/client/X":                              "",
		"conclave://C1/client/x":                              "",
		"conclave://c1/client/..":                             "",
		"conclave://c1/client/%78":                            "",
		"conclave://c1/client/x%2Fy":                          "",
		"conclave://c1/client/x?":                             "",
		"conclave://c1/client/x?a=b":                          "",
		"conclave://c1/client/x#y":                            "",
		"conclave://u@c1/client/x":                            "",
		"conclave://c1:1/client/x":                            "",
		"conclave:///client/x":                                "",
		"conclave:c1/client/x":                                "",
		"conclave://c1/node/n1":                               "",
		"conclave://c1/node/n1/":                              "",
		"conclave://c1/node/n1/017":                           "",
		"conclave://c1/node/n1/+17":                           "",
		"conclave://c1/node/n1/-1":                            "",
		"conclave://c1/node/n1/18446744073709551616":          "",
		"conclave://c1/node/n1/17/client":                     "",
		"conclave://c1/client/" + strings.Repeat("x", 65):     "",
		"conclave://" + strings.Repeat("c", 64) + "/client/x": "",
	} {
		c := &x509.Certificate{}
		for _, u := range strings.Fields(uris) {
			parsed, err := url.Parse(u)
			if err != nil {
				t.Fatal(err)
			}
			c.URIs = append(c.URIs, parsed)
		}
		s, err := Identify(c)
		if want == "ok" && (err != nil || s.String() != strings.Fields(uris)[0]) || want == "" && !fault.Is(err, fault.Unauthenticated) {
			t.Errorf("%s: %v, %v", uris, s, err)
		}
		c.IsCA = true
		if _, err := Identify(c); err == nil {
			t.Errorf("%s: took an authority for %v", uris, s)
		}
	}
}

func FuzzSubject(f *testing.F) {
	f.Add("conclave://c1/node/n1/17")
	f.Add("conclave://c1/client/billing")
	f.Fuzz(func(t *testing.T, uri string) {
		if s, ok := parseSubject(uri); ok && (s.check() != nil || s.String() != uri) {
			t.Errorf("%q was read as %v", uri, s)
		}
	})
}

func FuzzIdentify(f *testing.F) {
	a := authority(f)
	for _, s := range []Subject{n1, bill} {
		c, _ := issue(f, a, Terms{Subject: s, Now: now, TTL: time.Hour})
		f.Add(c.Raw)
	}
	f.Fuzz(func(t *testing.T, der []byte) {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return
		}
		if s, err := Identify(c); err == nil && s.check() != nil {
			t.Errorf("identified %v", s)
		}
	})
}
