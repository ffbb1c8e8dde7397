package drill_test

import (
	"bytes"
	"crypto/sha256"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/drill"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/order"
)

func signed(t *testing.T, r *conclavev1.DrillReport) (*conclavev1.SignedDrillReport, client.PEM) {
	a, err := ca.New("cluster", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	text, _ := order.ReportText(r)
	digest := sha256.Sum256(text)
	signature, err := a.Sign(digest[:])
	if err != nil {
		t.Fatal(err)
	}
	return &conclavev1.SignedDrillReport{Report: r, Signature: signature, Authority: a.Certificate()}, ca.EncodeCertificates(a.Certificate())
}

func TestReportsVerifyAsPeopleSaveThem(t *testing.T) {
	report := &conclavev1.DrillReport{Operator: "alice", Selector: []string{"owner=<script>"}, Time: timestamppb.Now()}
	r, authority := signed(t, report)
	_, foreign := signed(t, report)
	for form, write := range map[string]func(*conclavev1.SignedDrillReport) ([]byte, error){"JSON": drill.JSON, "HTML": drill.HTML} {
		file, err := write(r)
		if err != nil || form == "HTML" && bytes.Contains(file, []byte("<script>")) {
			t.Fatalf("%s: %v\n%s", form, err, file)
		}
		wide, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().Bytes(file)
		for i, saved := range [][]byte{file, wide, append([]byte("\ufeff"), file...), bytes.ReplaceAll(file, []byte("\n"), []byte("\r\n"))} {
			if got, err := drill.Verify(saved, authority); err != nil || !proto.Equal(got, report) {
				t.Errorf("%s, variant %d: %v", form, i, err)
			}
		}
		_, altered := drill.Verify(bytes.Replace(file, []byte("alice"), []byte("bob"), 1), authority)
		_, other := drill.Verify(file, foreign)
		if _, none := drill.Verify(file, nil); altered == nil || other == nil || none == nil {
			t.Errorf("%s: altered: %v; of another cluster: %v; without an authority: %v", form, altered, other, none)
		}
	}
}
