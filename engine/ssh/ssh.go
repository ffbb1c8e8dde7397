// Package ssh signs OpenSSH user and host certificates and generates one-time passwords, with
// Vault's API. The endpoints for several issuers are OpenBao's.
//
// Unlike both, it stores the certificates that it signs, so that they can be found and revoked, and
// publishes a key revocation list (KRL) for sshd's RevokedKeys.
package ssh

import (
	"context"
	"encoding/hex"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The records of a mount.
const (
	rolePrefix      = "roles/"  // NAME: SSHRole
	issuerPrefix    = "issuer/" // ID: SSHIssuerRecord
	certPrefix      = "cert/"   // SERIAL: SSHCertificateRecord, until the certificate expires
	zeroAddressPath = "config/zeroaddress"

	catalogPath      = engine.Private + "catalog"
	unstoredPrefix   = engine.Private + "unstored/"    // ROLE: see noteUnstored
	revokedPrefix    = engine.Private + "revoked/"     // SERIAL: empty; Index.Expires is the certificate's
	revokedKeyPrefix = engine.Private + "revoked-key/" // SHA-256: the public key of an issuer
	headPath         = engine.Private + "krl"          // see touchList
	otpPrefix        = engine.Private + "otp/"         // SHA-256: SSHOTPRecord
)

// Engine returns the engine for mounts of type "ssh".
func Engine() engine.Engine {
	return engine.Engine{
		Type: "ssh", Summary: "signs SSH certificates and generates one-time passwords",
		Records: slices.Concat(
			engine.Declare(engine.RestoreWithMount, rolePrefix+"*", issuerPrefix+"*", certPrefix+"*", zeroAddressPath,
				catalogPath, unstoredPrefix+"*", revokedPrefix+"*", revokedKeyPrefix+"*", headPath),
			engine.Declare(engine.RestoreNever, otpPrefix+"*"),
		),
		Credentials: credentials(),
		Routes: slices.Concat(
			engine.Settings(impact.Either, roleRoutes(), roles.Pattern),
			engine.Settings(impact.Either, issuerRoutes()),
			certificateRoutes(),
			engine.Settings(impact.Either, otpRoutes()),
		),
		External: engine.External{Effects: map[string]engine.Effect{endOTP: noEffect}, Settled: deleteOTP},
	}
}

// badRequest is for the endpoints at which Vault responds to an unknown name with status 400.
var badRequest = engine.Vault{Missing: engine.BadRequest}

func certificateRoutes() []engine.Route {
	return []engine.Route{
		random(engine.Handle(engine.Write, "sign/{role}", "sign a public key", sign)).Shaped(signedKey).AsReadOnly().Issuing().InVault(badRequest).Freeing().
			Affecting(impact.Use, roles.Pattern).
			Disclosing("Signs an SSH certificate with the key of an issuer."),
		random(engine.Handle(engine.Write, "issue/{role}", "generate a key and sign it", issue)).Shaped(signedKey).AsReadOnly().Issuing().InVault(badRequest).Freeing().
			Affecting(impact.Use, roles.Pattern).
			Disclosing("Returns a new SSH key with its certificate."),
		engine.Handle(engine.Read, certPrefix+"{serial}", "read a stored certificate", readCertificate).Affecting(impact.Describe),
		engine.Handle(engine.List, "certs", "list the stored certificates", listCertificates).Affecting(impact.Describe),
		engine.Handle(engine.Write, "revoke", "revoke certificates", revoke).Accepts(schema.OneOf("serial_number", "certificate", "holder")).
			Affecting(impact.Change).WithAccess(impact.Withdraws),
		engine.HandleRaw(engine.Read, "krl", "read the key revocation list", conditional, readKRL).AsPublic().Affecting(impact.Describe),
		engine.Handle(engine.Delete, "tidy/dynamic-keys", "do nothing: there are no dynamic keys",
			func(context.Context, *engine.Call, *conclavev1.Nothing) (*conclavev1.SSHTidyResponse, error) {
				return &conclavev1.SSHTidyResponse{Message: "Removed 0 of 0 host keys."}, nil
			}).Affecting(impact.None),
	}
}

// random marks a route that generates ECDSA keys or signatures, which ignore Call.Rand.
func random(r engine.Route) engine.Route {
	r.Nondeterministic = true
	return r
}

func invalid(format string, args ...any) error { return fault.New(fault.Invalid, format, args...) }

func corrupt(err error, what string) error {
	return fault.Wrap(err, fault.Internal, "cannot use the stored %s: it is corrupt, or a newer version wrote it", what)
}

// split returns the items of a list with commas. Lists from files also have line ends.
func split(list string) (items []string) {
	for item := range strings.SplitSeq(list, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

// newID returns 128 random bits in the form of a UUID.
func newID(call *engine.Call) string {
	h := hex.EncodeToString(call.RandomBytes(16))
	return h[:8] + "-" + h[8:12] + "-" + h[12:16] + "-" + h[16:20] + "-" + h[20:]
}
