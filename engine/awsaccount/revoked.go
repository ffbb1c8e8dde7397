package awsaccount

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/engine"
)

// No IAM policy can deny sts:GetCallerIdentity, so STS authenticates a revoked session until it
// expires. The secrets engine therefore records its revocations, and the auth method reads them.

const revokedPrefix = engine.Private + "revoked-session/"

// RevokedPattern matches the records of NoteRevoked, for Engine.Records.
const RevokedPattern = revokedPrefix + "*"

// Fingerprint identifies a session by its access key ID, because session names can repeat.
func Fingerprint(accessKeyID string) string {
	sum := sha256.Sum256([]byte(strings.ToUpper(accessKeyID)))
	return hex.EncodeToString(sum[:8])
}

// NoteRevoked records a revocation until an hour after the session expires, since clocks differ.
func NoteRevoked(tx engine.Tx, fingerprint string, expires time.Time) {
	tx.Put(revokedPrefix+fingerprint, &engine.Record{Index: engine.Index{}.DeletedAt(expires.Add(time.Hour))})
}

// IsRevoked reports whether an AWS secrets engine in the call's namespace has revoked a session.
func IsRevoked(call *engine.Call, accessKeyID string) (bool, error) {
	if call.Options.Trust == nil {
		return false, nil
	}
	found, err := call.Options.Trust.Records(call, "aws", revokedPrefix+Fingerprint(accessKeyID))
	return len(found) > 0, err
}
