package engine

import (
	"encoding/pem"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestPEMFieldsAreNormalized(t *testing.T) {
	t.Parallel()
	block := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("certificate")}))
	for name, request := range map[string]func(text string) proto.Message{
		"certificate": func(text string) proto.Message { return &conclavev1.CertRole{Certificate: text} },
		"jwt_validation_pubkeys": func(text string) proto.Message {
			return &conclavev1.JWTConfig{JwtValidationPubkeys: []string{block, text}}
		},
		"ca": func(text string) proto.Message {
			return &conclavev1.SecretSync{Destination: &conclavev1.SyncDestination{Ca: text}}
		},
	} {
		sent := request("\ufeff" + block + block)
		if got, err := pemFieldsOf(sent.ProtoReflect().Descriptor()).normalized(sent); err != nil || !proto.Equal(got, request(block+block)) {
			t.Errorf("%s: got %v, %v", name, got, err)
		}
		if proto.Equal(sent, request(block+block)) {
			t.Errorf("%s: the request itself has changed", name)
		}
		sent = request(block + block[:40])
		if _, err := pemFieldsOf(sent.ProtoReflect().Descriptor()).normalized(sent); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), name+": ") {
			t.Errorf("%s with a damaged block: %v", name, err)
		}
	}
}
