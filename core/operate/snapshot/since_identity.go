package snapshot

import (
	"context"
	"regexp"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// undoMFA disables an entity whose second factor was destroyed. Destroying it again would let
// anybody with the password enroll.
func (b *restoration) undoMFA(ctx context.Context, c *conclavev1.SnapshotChange) (string, error) {
	switch action := strings.TrimPrefix(c.Path, "identity/mfa/method/totp/"); action {
	case "generate", "admin-generate", "self-enroll":
		return "identity/mfa has lost the enrollments made after the snapshot: those users must enroll again", nil
	case "admin-destroy":
		note, err := b.disable(ctx, c, []string{action})
		if note != "" {
			note += "; first repeat " + c.Path + ", because the destroyed MFA secret is restored"
		}
		return note, err
	}
	return c.Path + " " + restoredAsSaved + ": check which logins require MFA", nil
}

var signingKeyPath = regexp.MustCompile(`^(identity/oidc/(?:key/[^/]+|plugins/key))(/rotate)?$`)

// undoIdentityTokens withdraws a key that was manually rotated or deleted, which may have leaked.
func (b *restoration) undoIdentityTokens(ctx context.Context, c *conclavev1.SnapshotChange) (string, error) {
	if strings.HasPrefix(c.Path, "identity/oidc/role/") {
		return b.try(ctx, c, c.Path, notRestored)
	}
	match := signingKeyPath.FindStringSubmatch(c.Path)
	if match == nil || match[2] == "" && engine.Verb(c.Verb) != engine.Delete {
		return c.Path + " " + restoredAsSaved, nil
	}
	key := match[1]
	if there, err := b.has(ctx, c, key); err != nil || !there {
		return "", err
	}
	withdraw := &conclavev1.CallRequest{Input: []byte(`{"verification_ttl": 0}`)}
	err := b.request.Do(ctx, c.Namespace, engine.Write, key+"/rotate", withdraw, nil)
	return key + " was rotated or deleted after the snapshot, so its versions are replaced: verifiers must reload the key set", err
}
