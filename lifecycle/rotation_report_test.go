package lifecycle_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv/class"
)

// example returns a value of a class. That of a certificate expires then.
func example(t *testing.T, key *ecdsa.PrivateKey, c conclavev1.Class, expires time.Time) *conclavev1.Value {
	text := "example"
	switch c {
	case conclavev1.Class_CLASS_TLS_CERT:
		template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"app.example"}, NotBefore: expires.AddDate(-2, 0, 0), NotAfter: expires}
		der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
		if err != nil {
			t.Fatal(err)
		}
		text = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	case conclavev1.Class_CLASS_SSH_KEY:
		made, err := class.Generate(c, class.Value{Data: []byte("-----BEGIN")}, nil)
		if err != nil {
			t.Fatal(err)
		}
		text = string(made.Data)
	case conclavev1.Class_CLASS_DB_CREDENTIAL:
		text = "postgres://app:example@db.example/orders"
	case conclavev1.Class_CLASS_ENCRYPTION_KEY:
		text = strings.Repeat("k", 32)
	case conclavev1.Class_CLASS_OAUTH_CLIENT:
		return &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(`{"client_id":"app","client_secret":"example"}`)}}
	}
	return &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: []byte(text)}}
}

// The report of 1,000 secrets of all classes says what a table says that was worked out elsewhere,
// see testdata/rotation/report.py.
func TestRotationReport(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for name, input := range map[string]string{
		"single": `{"path": "secret/r/0007", "max_age": "1d"}`,
		"certs":  `{"class": "tls-cert", "renew_before": "30d"}`,
		"prod":   `{"environment": "prod", "class": "password", "max_age": "30d", "rotator": "generate"}`,
		"keys":   `{"class": "api-key", "max_age": "90d", "alerts": ["20d"]}`,
		"dev":    `{"environment": "dev", "max_age": "365d"}`,
	} {
		s.Op(engine.Write, "sys/rotation/policies/"+name, input)
	}
	text, err := os.ReadFile("testdata/rotation/report.tsv")
	if err != nil {
		t.Fatal(err)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	classes := map[string]conclavev1.Class{"": 0}
	for c := conclavev1.Class(1); class.Known(c) == nil; c++ {
		classes[engine.ClassName(c)] = c
	}
	second, now, want := s.IssueTo("second"), s.Node.Clock, map[string]string{}
	in := func(days string) time.Time {
		n, err := strconv.ParseFloat(days, 64)
		if err != nil {
			t.Fatal(err)
		}
		return now.Add(time.Duration(n * 24 * float64(time.Hour)))
	}
	for line := range strings.Lines(string(text)) {
		f := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		if strings.HasPrefix(line, "#") {
			continue
		}
		c := classes[f[1]]
		about := &conclavev1.Metadata{Class: &c, Owner: &f[2], Environment: &f[3]}
		var expires time.Time
		if f[5] != "" {
			if expires = in(f[5]); c != conclavev1.Class_CLASS_TLS_CERT {
				about.Expires = timestamppb.New(expires)
			}
		}
		s.Must(engine.Write, "secret/data/"+f[0], &conclavev1.PutRequest{
			Value: example(t, key, c, expires), Metadata: about, Changed: timestamppb.New(in("-" + f[4])), Generated: c == conclavev1.Class_CLASS_PASSWORD,
		})
		if f[7] != "" {
			s.Op(engine.Write, "sys/rotation/exceptions/secret/"+f[0], `{"reason": "the vendor does it", "expires": "`+in("9").UTC().Format(time.RFC3339)+`"}`)
			second.Op(engine.Write, "sys/rotation/approve/secret/"+f[0], "")
		}
		want["secret/"+f[0]] = fmt.Sprint(f[6], " [", f[8], "]")
	}
	report := s.Must(engine.Read, "sys/rotation/report", new(conclavev1.RotationReportRequest)).(*conclavev1.RotationReport)
	if len(report.Secrets) != len(want) {
		t.Errorf("the report has %d of %d secrets", len(report.Secrets), len(want))
	}
	for _, x := range report.Secrets {
		if got := fmt.Sprint(x.Policy, " ", x.Notes); got != want[x.Path] {
			t.Errorf("%s: the report says %s, the table %s", x.Path, got, want[x.Path])
		}
	}
}

// An imported version kept a creation time in the future, and was not due before it.
func TestImportedTimeCannotPostponeARotation(t *testing.T) {
	t.Parallel()
	s := setUpGenerated(t)
	s.Op(engine.Write, "secret/history/a", `{"versions": [{"version": {"version": 1, "created": "2099-01-01T00:00:00Z"}, "value": {"binary": "YQ=="}}]}`)
	s.Advance(time.Hour)
	s.Op(engine.Write, "secret/metadata/a", `{"max_versions": 5}`)
	if got, want := s.RotationState("a")["due"], s.RotationState("db")["due"]; got != want || got == nil {
		t.Errorf("it is due at %v, want %v", got, want)
	}
}
