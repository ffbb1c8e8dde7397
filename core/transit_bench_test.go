package core_test

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
)

// BenchmarkTransit encrypts 1 KiB, from JSON to JSON. "bare" is AES-GCM with base64 both ways. An
// item of a batch should cost at most 3 times that, and 10,000 versions at most 10% more than one.
func BenchmarkTransit(b *testing.B) {
	random := make([]byte, 1024)
	_, _ = rand.Read(random)
	data := base64.StdEncoding.EncodeToString(random)
	b.Run("bare", func(b *testing.B) {
		block, _ := aes.NewCipher(random[:32])
		aead, _ := cipher.NewGCMWithRandomNonce(block)
		for b.Loop() {
			plaintext, _ := base64.StdEncoding.DecodeString(data)
			_ = base64.StdEncoding.EncodeToString(aead.Seal(nil, nil, plaintext, nil))
		}
	})
	s := mountTransit(scenario.New(b).Unseal())
	for version := 2; version <= 10_000; version++ {
		s.Op(engine.Write, "transit/keys/b/rotate", "")
		if version%10 == 0 { // keeps the responses short
			s.Op(engine.Write, "transit/keys/b/config", fmt.Sprintf(`{"min_decryption_version": %d}`, version))
		}
	}
	s.Op(engine.Write, "transit/keys/b/config", `{"min_decryption_version": 1}`)
	one := `{"plaintext":"` + data + `"}`
	for _, x := range []struct {
		name, key, input string
		items            int
	}{
		{"one", "a", one, 1}, {"10000-versions", "b", one, 1}, {"batch", "a", `{"batch_input":[` + strings.Repeat(one+",", 99) + one + `]}`, 100},
	} {
		b.Run(x.name, func(b *testing.B) {
			in := &conclavev1.CallRequest{Input: []byte(x.input)}
			for b.Loop() {
				if _, err := s.Core.Encode(s.Must(engine.Write, "transit/encrypt/"+x.key, in)); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*x.items), "ns/item")
		})
	}
}
