package core

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/crypto/xaes"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// responseTTL is how long a stored answer counts.
const responseTTL = 10 * time.Minute

// responsePath is where the answer to a caller's request lies.
func responsePath(caller, idempotencyKey string) string {
	sum := sha256.Sum256([]byte(idempotencyKey))
	return responsePrefix + caller + "/" + hex.EncodeToString(sum[:16])
}

// slotPath is where the answer in a forwarding node's slot lies.
func slotPath(slot string) string { return responsePrefix + "slots/" + slot }

// responseKey derives a key from the client's. The state holds only hashes of tokens, and this
// keeps it so for those that stand in answers.
func responseKey(idempotencyKey string) (*xaes.AEAD, error) {
	sum := sha256.Sum256([]byte("answer " + idempotencyKey))
	return xaes.New(sum[:])
}

// encryptResponse returns the stored form of the answer to a request with a digest.
func encryptResponse(idempotencyKey string, digest []byte, results []Result) (*peerv1.AnswerRecord, error) {
	key, err := responseKey(idempotencyKey)
	if err != nil {
		return nil, err
	}
	plain, err := proto.Marshal(encodeResults(results))
	if err != nil {
		return nil, err
	}
	nonce := make([]byte, xaes.NonceSize, xaes.NonceSize+len(plain)+xaes.Overhead)
	_, _ = rand.Read(nonce)
	return &peerv1.AnswerRecord{Request: digest, Answer: key.Seal(nonce, nonce, plain, digest)}, nil
}

// decryptResponse returns the results of so many operations from a stored answer.
func decryptResponse(idempotencyKey string, r *peerv1.AnswerRecord, want int) ([]Result, error) {
	key, err := responseKey(idempotencyKey)
	if err != nil || len(r.Answer) < xaes.NonceSize {
		return nil, fault.Wrap(err, fault.Internal, "a stored response is damaged")
	}
	plain, err := key.Open(nil, r.Answer[:xaes.NonceSize], r.Answer[xaes.NonceSize:], r.Request)
	if err != nil {
		return nil, err
	}
	answer := new(peerv1.ForwardResponse)
	if err := proto.Unmarshal(plain, answer); err != nil {
		return nil, err
	}
	return decodeResults(answer, want)
}
