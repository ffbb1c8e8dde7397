package app

import (
	"crypto/sha256"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// audience is what workload tokens must be issued for.
	audience = "conclave"
	// appRolePeriod is the TTL of an AppRole token, which is renewed without limit. A service logs
	// in only when it starts, so the token must outlast an outage. It is as long as the validity of
	// an enrolled certificate, and the unit revokes the token when the service stops.
	appRolePeriod = 30 * 24 * time.Hour
)

func rolePath(a *conclavev1.App) string {
	switch a.Identity {
	case spiffe:
		return mount.Auth + a.AuthPath + "/certs/" + a.Role
	case serviceToken:
		return mount.Tokens + "/roles/" + a.Role
	}
	return mount.Auth + a.AuthPath + "/role/" + a.Role
}

// roleRecord returns where an auth method stores the role of an identity. That is also the origin
// of its tokens.
func roleRecord(m *mount.Mount, a *conclavev1.App) string {
	if a.Identity == serviceToken {
		return token.RoleOrigin(a.Role)
	}
	return m.Prefix + m.Engine.Auth.Roles.Prefix + a.Role
}

// method returns the auth method of an app. Only an operator decides which issuers the cluster
// trusts, so a missing one is never enabled here.
func (r *request) method(a *conclavev1.App) (*mount.Mount, error) {
	k := kinds[a.Identity]
	m, rest := r.mounts.Of(r.tx.View, mount.Auth+a.AuthPath)
	switch {
	case m == nil || rest != "":
		next := ""
		if k.manual != "" {
			next = " and configure it (see \"" + k.manual + "\" in the manual)"
		}
		return nil, fault.New(fault.Precondition, "no auth method is enabled at auth/%s; an operator must run 'conclave auth enable %s --path %[1]s'%[3]s", advice.Quote(a.AuthPath), advice.Quote(k.methods[0]), next)
	case !slices.Contains(k.methods, m.Engine.Type):
		return nil, fault.New(fault.Precondition, "auth/%s has the type %s, but the %s identity requires the type %s", a.AuthPath, m.Engine.Type, a.Identity, k.methods[0])
	}
	return m, nil
}

// digest returns the hash of a record, nil if there is none.
func (r *request) digest(path string) ([]byte, error) {
	record, ok, err := r.tx.Get(path)
	if !ok {
		return nil, err
	}
	sum := sha256.Sum256(record.Value)
	return sum[:], nil
}

// roleDigest is nil if the app has no role, or its auth method is gone.
func (r *request) roleDigest(a *conclavev1.App) ([]byte, error) {
	if a.Identity == certificate || a.Identity == "" {
		return nil, nil
	}
	m, err := r.method(a)
	if err != nil {
		return nil, nil
	}
	return r.digest(roleRecord(m, a))
}

// claimsOf returns what the token of an app's pod or CI job must contain, besides the audience.
func claimsOf(a *conclavev1.App) map[string]string {
	claims := map[string]string{"environment": a.Environment}
	switch a.Identity {
	case kubernetes:
		return map[string]string{"sub": "system:serviceaccount:" + strings.Replace(a.Subject, "/", ":", 1)}
	case anyJWT:
		return map[string]string{"sub": a.Subject}
	case github:
		claims["ref"] = refOf(a)
		if a.PullRequests { // reviews have the same ref, and anyone can write one
			claims["event_name"] = "pull_request"
		}
	case gitlab:
		claims["ref_type"], claims["ref"] = "branch", a.Branch
		if a.Tag != "" {
			claims["ref_type"], claims["ref"] = "tag", a.Tag
		}
	default:
		return nil
	}
	names := repositories[a.Identity]
	claims[names.name] = a.Subject
	if _, ownerID, id := splitIDs(fullSubject(a)); id != "" {
		claims[names.ownerID], claims[names.id] = ownerID, id
	}
	return claims
}

// roleOf returns the role of an app for a type of auth method.
func roleOf(a *conclavev1.App, method, bundle string) proto.Message {
	switch method {
	case "approle":
		return &conclavev1.AppRole{TokenPolicies: policiesOf(a), TokenPeriod: uint64(appRolePeriod / time.Second), TokenType: "service"}
	case "token":
		return &conclavev1.TokenRole{AllowedPolicies: policiesOf(a), Orphan: true, Renewable: new(false), TokenType: "service"}
	case "cert":
		return &conclavev1.CertRole{TokenPolicies: policiesOf(a), Certificate: bundle, AllowedUriSans: []string{a.Subject}}
	case "kubernetes":
		namespace, account, _ := strings.Cut(a.Subject, "/")
		return &conclavev1.KubernetesRole{
			TokenPolicies: policiesOf(a), Audience: audience, BoundServiceAccountNamespaces: []string{namespace}, BoundServiceAccountNames: []string{account},
		}
	}
	claims := &structpb.Struct{Fields: map[string]*structpb.Value{}}
	for name, value := range claimsOf(a) {
		claims.Fields[name] = structpb.NewStringValue(value)
	}
	// The alias is the subject, not the repository: a job of any branch would otherwise get the
	// policies of an entity that an operator's role reserves for one branch.
	return &conclavev1.JWTRole{
		TokenPolicies: policiesOf(a), RoleType: "jwt", UserClaim: "sub", BoundAudiences: []string{audience}, BoundClaims: claims, BoundClaimsType: "glob",
	}
}

func (r *request) secretID(a *conclavev1.App, ttl uint64) (*conclavev1.AppCredential, error) {
	if _, err := r.method(a); err != nil {
		return nil, err
	}
	issued, err := r.invoke(engine.Write, rolePath(a)+"/secret-id", &conclavev1.AppRoleSecretIDRequest{Ttl: ttl})
	if err != nil {
		return nil, err
	}
	id := issued.(*conclavev1.AppRoleSecretIDResponse)
	r.call.Audit("secret_id_accessor", id.SecretIdAccessor)
	out := &conclavev1.AppCredential{Credential: id.SecretId, Id: id.SecretIdAccessor}
	if id.SecretIdTtl != 0 {
		out.Expires = &timestamppb.Timestamp{Seconds: r.call.Now.Unix() + int64(id.SecretIdTtl)}
	}
	return out, nil
}
