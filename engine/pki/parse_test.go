package pki

import "testing"

// FuzzParsers checks that no parser panics, and that a canonical serial number stays as it is.
func FuzzParsers(f *testing.F) {
	for _, seed := range []string{"00-3A-0f", "1.2.3;UTF8:a", "2030-01-01T00:00:00Z", "superseded", toPEM(certificateBlock, []byte{0x30, 0})} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = ParseCSR([]byte(text))
		_, _ = parseCertificate("field", []byte(text))
		_, _ = parseBundle("field", text)
		_, _ = parseOtherName(text)
		_, _ = parseOID(text)
		_, _ = parseNotAfter(text)
		_, _ = parseReason(text)
		if serial, err := ParseSerial(text); err == nil {
			if again, err := ParseSerial(serial); err != nil || again != serial {
				t.Fatalf("%q became %q: %v", serial, again, err)
			}
		}
	})
}
