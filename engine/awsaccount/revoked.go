package awsaccount

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"strconv"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/cloud/aws"

	"github.com/conclave-secrets/conclave/engine"
)

// No IAM policy can deny sts:GetCallerIdentity, so STS authenticates a revoked session until it
// expires. The secrets engine therefore records its revocations, and the auth method reads them.

const (
	revokedPrefix = engine.Private + "revoked-session/"
	// A login does not show when its session was issued, so that is recorded for each session. The
	// cutoff of an IAM role is the issue time before which it denies all sessions.
	issuedPrefix = revokedPrefix + "issued-"
	cutoffPrefix = revokedPrefix + "cutoff-"
)

// RevokedPattern matches the records of this file, for Engine.Records.
const RevokedPattern = revokedPrefix + "*"

// Fingerprint identifies a session by its access key ID, because session names can repeat.
func Fingerprint(accessKeyID string) string {
	sum := sha256.Sum256([]byte(strings.ToUpper(accessKeyID)))
	return hex.EncodeToString(sum[:8])
}

// note keeps a time until an hour after its sessions expire, since clocks differ.
func note(tx engine.Tx, path string, unix int64, expires time.Time) {
	tx.Put(path, &engine.Record{Index: engine.Index{}.DeletedAt(expires.Add(time.Hour)), Value: strconv.AppendInt(nil, unix, 10)})
}

func timeIn(r *engine.Record) int64 {
	unix, _ := strconv.ParseInt(string(r.Value), 10, 64) // from note
	return unix
}

// NoteRevoked records the revocation of one session.
func NoteRevoked(tx engine.Tx, fingerprint string, expires time.Time) {
	note(tx, revokedPrefix+fingerprint, 0, expires)
}

// NoteIssued records when a session was issued, in Unix seconds.
func NoteIssued(tx engine.Tx, fingerprint string, issued int64, expires time.Time) {
	note(tx, issuedPrefix+fingerprint, issued, expires)
}

func cutoffPath(role aws.ARN) string { return cutoffPrefix + Fingerprint(role.Canonical().String()) }

// NoteCutoff records that an IAM role denies the sessions that were issued before a time.
func NoteCutoff(tx engine.Tx, role aws.ARN, cutoff int64, expires time.Time) error {
	former, ok, err := tx.Get(cutoffPath(role))
	if err == nil && (!ok || timeIn(former) < cutoff) {
		note(tx, cutoffPath(role), cutoff, expires)
	}
	return err
}

// IsRevoked reports whether an AWS secrets engine in the call's namespace has revoked a session,
// alone or with the other sessions of its role.
func IsRevoked(call *engine.Call, session aws.ARN, accessKeyID string) (revoked bool, err error) {
	if call.Options.Trust == nil {
		return false, nil
	}
	find := func(path string) []*engine.Record {
		all, failure := call.Options.Trust.Records(call, "aws", path)
		err = cmp.Or(err, failure)
		return all
	}
	revoked = len(find(revokedPrefix+Fingerprint(accessKeyID))) > 0
	for _, issued := range find(issuedPrefix + Fingerprint(accessKeyID)) {
		for _, cutoff := range find(cutoffPath(session)) {
			revoked = revoked || timeIn(issued) < timeIn(cutoff)
		}
	}
	return revoked, err
}
