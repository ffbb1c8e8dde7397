package codec

import "testing"

func TestDriversNameTheirTLSMode(t *testing.T) {
	for address, want := range map[string]string{
		"mysql://u@db/x?ssl_verify_identity=true":              "verify-full",
		"mysql://u@db/x?ssl_verify_identity=false":             "",
		"mysql+pymysql://u@db/x?ssl_verify_cert=1":             "verify-ca",
		"mysql://u@db/x?ssl_ca=/ca.pem":                        "require",
		"mysql://u@db/x?sslaccept=strict":                      "verify-full",
		"mysql://u@db/x?sslaccept=accept_invalid_certs":        "require",
		"postgresql://u@db/x?sslmode=require&sslaccept=strict": "verify-full",
		"postgresql://u@db/x?sslmode=disable&sslaccept=strict": "disable",
	} {
		if a, _ := AccountIn(address); a.TLS != want {
			t.Errorf("%s has the mode %q, want %q", address, a.TLS, want)
		}
	}
}
