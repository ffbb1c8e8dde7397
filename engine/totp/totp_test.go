package totp

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"image/png"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

type request = conclavev1.TOTPKeyRequest

const secret = "JBSWY3DPEHPK3PXP"

// mount has one key, k, and a clock that the test sets.
type mount struct {
	*testing.T
	*enginetest.Mount
	now time.Time
}

func newMount(t *testing.T, in *request) (*mount, *conclavev1.TOTPEnrollment) {
	m := &mount{T: t, Mount: enginetest.New(Engine()), now: time.Unix(1_900_000_020, 0)}
	m.Now = func() time.Time { return m.now }
	return m, m.write(in)
}

func (m *mount) write(in *request) *conclavev1.TOTPEnrollment {
	m.Helper()
	return enginetest.Call[*conclavev1.TOTPEnrollment](m, m.Mount, engine.Write, "keys/k", in)
}

// code returns the code of the time step that many steps of 30s from now.
func (m *mount) code(steps int) string {
	m.Helper()
	defer func(now time.Time) { m.now = now }(m.now)
	m.now = m.now.Add(time.Duration(steps) * 30 * time.Second)
	return enginetest.Call[*conclavev1.TOTPCode](m, m.Mount, engine.Read, "code/k", new(conclavev1.Nothing)).Code
}

// expect validates a code. Want is "true", "false" or a part of the error.
func (m *mount) expect(code, want string) {
	m.Helper()
	out, err := m.Call(engine.Write, "code/k", &conclavev1.TOTPCode{Code: code})
	got := fmt.Sprint(err)
	if err == nil {
		got = fmt.Sprint(out.(*conclavev1.TOTPValidation).Valid)
	}
	if !strings.Contains(got, want) {
		m.Errorf("validating %q: got %s, want %s", code, got, want)
	}
}

func TestConformance(t *testing.T) {
	t.Parallel()
	enginetest.Run(t, Engine(),
		enginetest.Example{Verb: engine.Write, Path: "keys/a", Input: &request{Generate: true, Issuer: "i", AccountName: "a"}},
		enginetest.Example{Verb: engine.Write, Path: "keys/b", Input: &request{Key: unpadded.EncodeToString([]byte(enginetest.Canary))}},
		enginetest.Example{Verb: engine.Write, Path: "code/b", Input: &conclavev1.TOTPCode{Code: enginetest.Canary}},
	)
}

// The vectors are from RFC 6238, appendix B.
func TestVectorsOfTheRFC(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		algorithm string
		size      int
		at        int64
		want      string
	}{
		{"SHA1", 20, 59, "94287082"},
		{"SHA256", 32, 59, "46119246"},
		{"SHA512", 64, 59, "90693936"},
		{"SHA1", 20, 1111111109, "07081804"},
		{"SHA256", 32, 20000000000, "77737706"},
		{"SHA512", 64, 20000000000, "47863826"},
	} {
		m, _ := newMount(t, &request{Key: unpadded.EncodeToString([]byte(strings.Repeat("1234567890", 7)[:c.size])), Algorithm: c.algorithm, Digits: new(uint32(8))})
		if m.now = time.Unix(c.at, 0); m.code(0) != c.want {
			t.Errorf("%s at %d: got %s, want %s", c.algorithm, c.at, m.code(0), c.want)
		}
	}
}

func run(t *testing.T, program, debian string, args ...string) string {
	t.Helper()
	testsize.Heavy(t)
	if _, err := exec.LookPath(program); err != nil {
		t.Skipf("needs %s (Debian package %s)", program, debian)
	}
	out, err := exec.CommandContext(t.Context(), program, args...).Output()
	if err != nil {
		t.Fatalf("%s: %v", program, err)
	}
	return strings.TrimSpace(string(out))
}

func TestAgreesWithOathtool(t *testing.T) {
	t.Parallel()
	for _, algorithm := range []string{"SHA1", "SHA256", "SHA512"} {
		for digits, period := range map[uint32]uint64{6: 30, 8: 60} {
			m, out := newMount(t, &request{Generate: true, Issuer: "i", AccountName: "a", Algorithm: algorithm, Digits: &digits, Period: &period})
			_, generated, _ := strings.Cut(out.GetUrl(), "secret=")
			codes := strings.Fields(run(t, "oathtool", "oathtool", "--totp="+algorithm, "--base32", "--window=19",
				fmt.Sprint("--digits=", digits), fmt.Sprint("--time-step-size=", period, "s"), fmt.Sprint("--now=@", m.now.Unix()), generated))
			if len(codes) != 20 {
				t.Fatalf("oathtool printed %q", codes)
			}
			for _, want := range codes {
				if got := m.code(0); got != want {
					t.Errorf("%s with %d digits: got %s, oathtool has %s", algorithm, digits, got, want)
				}
				m.expect(want, "true")
				m.now = m.now.Add(time.Duration(period) * time.Second)
			}
		}
	}
}

func TestQRCodeScans(t *testing.T) {
	t.Parallel()
	for size, issuer := range map[uint32]string{200: "Big Co", 555: "Müller & Söhne: 100% #1?"} {
		_, out := newMount(t, &request{Generate: true, Issuer: issuer, AccountName: "a+b@example.com", QrSize: &size})
		image, _ := base64.StdEncoding.DecodeString(out.GetBarcode())
		if c, err := png.DecodeConfig(bytes.NewReader(image)); err != nil || c.Width != int(size) || c.Height != int(size) {
			t.Fatalf("the image is %d by %d: %v", c.Width, c.Height, err)
		}
		imported := new(request)
		if err := parseURL(out.GetUrl(), imported); err != nil || imported.Issuer != issuer || imported.AccountName != "a+b@example.com" {
			t.Errorf("the URL is imported as %q and %q: %v", imported.Issuer, imported.AccountName, err)
		}
		file := filepath.Join(t.TempDir(), "qr.png")
		if err := os.WriteFile(file, image, 0o600); err != nil {
			t.Fatal(err)
		}
		if got := run(t, "zbarimg", "zbar-tools", "--quiet", "--raw", "--nodbus", "-Sdisable", "-Sqrcode.enable", file); got != out.GetUrl() {
			t.Errorf("the QR code holds %s, want %s", got, out.GetUrl())
		}
	}
}

func TestImport(t *testing.T) {
	t.Parallel()
	const at = "otpauth://totp/"
	for _, c := range []struct {
		in   *request
		want string
	}{
		{&request{Key: "jbsw y3dp ehpk 3pxp\n"}, "||SHA1|6|30"},
		{&request{Key: "JBSW-Y3DP-EHPK-3PXP======"}, "||SHA1|6|30"},
		{&request{Url: at + "Google%3Aa%40gmail.com?secret=jbswy3dpehpk3pxp&issuer=Google"}, "Google|a@gmail.com|SHA1|6|30"},
		{&request{Url: at + "Amazon%20Web%20Services:me@acct?secret=" + secret + "&issuer=Amazon+Web+Services"}, "Amazon Web Services|me@acct|SHA1|6|30"},
		{&request{Url: at + "Slack (X):%20me?secret=" + secret + "\n"}, "Slack (X)|me|SHA1|6|30"},
		{&request{Url: at + "github.com/me?issuer=GitHub&secret=" + secret}, "GitHub|github.com/me|SHA1|6|30"},
		{&request{Url: at + "a:b:c?secret=" + secret + "&algorithm=sha512"}, "a|b:c|SHA512|6|30"},
		{&request{Url: at + "A:me?secret=" + secret + "&issuer=B&digits=8&period=60&algorithm=SHA256&image=https://x/y.png"}, "B|me|SHA256|8|60"},
		{&request{Url: at + "me?secret=" + secret, Key: "AAAAAAAA", Issuer: "I", AccountName: "z", Digits: new(uint32(8))}, "I|me|SHA1|8|30"},
		{&request{Url: "otpauth://hotp/a?counter=1&secret=" + secret}, "hotp"},
		{&request{Url: at + "%zz?secret=" + secret}, "valid URL"},
		{&request{Url: at + "a?secret=" + secret + "&amp;digits=8"}, "&amp;"},
		{&request{Url: at + "a?secret=" + secret + "&digits=6&digits=8"}, "twice"},
		{&request{Url: at + "a?secret=" + secret + "&digits=5&encoder=steam"}, "6 or 8"},
		{&request{Url: at + "a?secret=" + secret + "&period=1m"}, "period must"},
		{&request{Url: at + "a#1?secret=" + secret}, "no parameter secret"},
		{&request{Key: secret + "A"}, "base32"},
		{&request{Key: "0189" + secret}, "base32"},
		{&request{Key: secret, Skew: new(uint32(2))}, "0 or 1"},
		{&request{Key: secret, Generate: true}, "omit key"},
		{&request{Generate: true, Issuer: "i", AccountName: "a", KeySize: new(uint32(5))}, "key_size"},
		{&request{Generate: true, Issuer: "i", AccountName: "a", QrSize: new(uint32(10))}, "qr_size"},
	} {
		m := enginetest.New(Engine())
		if _, err := m.Call(engine.Write, "keys/a@example.com", c.in); err != nil {
			if !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), c.want) || strings.Contains(fault.Detail(err), secret) {
				t.Errorf("%v: got %v, want %s", c.in, err, c.want)
			}
			continue
		}
		k, _ := keys.Get(m.State.Begin(), "a@example.com")
		if got := fmt.Sprintf("%s|%s|%s|%d|%d", k.Issuer, k.AccountName, k.Algorithm, k.GetDigits(), k.GetPeriod()); got != c.want || k.Key != secret {
			t.Errorf("%v: got %s with the secret %s, want %s", c.in, got, k.Key, c.want)
		}
	}
}

func FuzzParseURL(f *testing.F) {
	f.Add("otpauth://totp/A:me?secret=" + secret + "&issuer=B&digits=8&period=60&algorithm=SHA256")
	f.Fuzz(func(t *testing.T, text string) {
		if secret, err := decodeSecret(text); err == nil && len(secret) == 0 {
			t.Error("an empty secret is accepted")
		}
		if parseURL(text, new(request)) != nil {
			return
		}
		k, err := newKey(new(engine.Call), &request{Url: text})
		if err != nil {
			return
		}
		if again, err := newKey(new(engine.Call), &request{Url: k.url()}); err != nil || again.code(1) != k.code(1) || again.period != k.period {
			t.Errorf("the URL of an imported key describes another key: %v", err)
		}
	})
}

func TestCodeIsValidOnce(t *testing.T) {
	t.Parallel()
	m, _ := newMount(t, &request{Key: secret})
	m.expect(m.code(-2), "false")
	m.expect(m.code(2), "false")
	m.expect(m.code(0), "true")
	m.expect(m.code(0), "already used")
	m.expect(m.code(-1), "already used")
	m.expect(" "+m.code(0), "false")
	m.expect("0"+m.code(1), "false")
	m.write(&request{Key: strings.ToLower(secret)})
	m.expect(m.code(0), "already used")
	m.expect(m.code(1), "true")

	m.write(&request{Key: "AAAAAAAABBBBBBBB", Skew: new(uint32(0))})
	m.expect(m.code(-1), "false")
	m.expect(m.code(1), "false")
	m.expect(m.code(0), "true")
	enginetest.Call[*conclavev1.Nothing](t, m.Mount, engine.Delete, "keys/k", new(conclavev1.Nothing))
	if m.State.Records()[usagePrefix+"k"] != nil {
		t.Error("the usage of a deleted key is still stored")
	}
}

// A validation under a mistyped period of an hour blocked all codes for the rest of that hour.
func TestCorrectedPeriodHasNewCodes(t *testing.T) {
	t.Parallel()
	m, _ := newMount(t, &request{Key: secret, Period: new(uint64(3600))})
	m.expect(m.code(0), "true")
	m.write(&request{Key: secret})
	m.expect(m.code(0), "true")
}

func TestGuessingIsLockedOut(t *testing.T) {
	t.Parallel()
	m, _ := newMount(t, &request{Key: secret})
	guess := func(n int) {
		t.Helper()
		for range n {
			m.expect("guess", "false")
		}
	}
	guess(lockAfter - 1)
	m.expect(m.code(0), "true") // which resets the count
	guess(lockAfter - 1)
	for _, minutes := range []time.Duration{1, 2, 4, 8, 16, 32, 60, 60} {
		guess(1)
		m.now = m.now.Add(minutes*time.Minute - time.Second)
		m.expect(m.code(0), "try again in 1s")
		m.now = m.now.Add(time.Second)
	}
	guess(1)
	m.write(&request{Key: secret})
	m.expect(m.code(0), "true")
}

func TestKeyRecoversFromAWrongClock(t *testing.T) {
	t.Parallel()
	m, _ := newMount(t, &request{Key: secret})
	m.expect(m.code(0), "true")
	m.now = m.now.AddDate(-1, 0, 0)
	m.expect(m.code(0), "false")
	m.now = m.now.Add(time.Minute)
	m.expect(m.code(0), "true")
}
