// Package transit encrypts, signs and authenticates with keys that stay in the cluster. Its API,
// its ciphertexts and its backups are Vault's.
//
// Operations are read-only writes: any node serves them from parsed keys, and counts them in
// memory. A version that an automatic rotation creates encrypts only once a backup holds it. A
// deleted key waits before it is destroyed, and its destruction leaves a signed receipt. See
// docs/internals/design/certificates.md.
package transit

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Engine returns the engine for mounts of type "transit".
func Engine() engine.Engine {
	routes := slices.Concat(operationRoutes(), keyRoutes(), transferRoutes(), engine.Settings(impact.Neutral, mountRoutes()))
	for i := range routes {
		if len(routes[i].Impact.Names) > 0 {
			routes[i].Environments = environments
		}
	}
	return engine.Engine{
		Type: "transit", Summary: "encrypts and signs data with keys that stay in the cluster",
		Records: engine.Declare(engine.RestoreWithMount, keyPrefix+"*", versionPrefix+"*", usagePrefix+"*", deletedPrefix+"*", receiptPrefix+"*",
			reservedPrefix+"*", configPath, cachePath, wrappingKeyPath, engine.DuePattern, engine.AwaitPattern),
		Routes: routes, Credentials: credentials(),
		Due: due, BackedUp: backedUp, Used: used, Reapply: reapply, Importer: &engine.Importer{Reserve: reserve},
	}
}

// oneKey is the subject of the routes that name a key.
const oneKey = keyPrefix + "{name}"

// unknownKey is Vault's status for a request that names a missing key.
var unknownKey = engine.Vault{Missing: engine.BadRequest}

// operation makes the route of a cryptographic operation.
func operation[In proto.Message](pattern, summary string, handle func(context.Context, *engine.Call, In) (*conclavev1.TransitResponse, error)) engine.Route {
	r := engine.Handle(engine.Write, pattern, summary, handle).AsReadOnly().InVault(engine.Vault{Missing: engine.BadRequest, Status: httpStatus})
	r.Shape = operationShape(r)
	r.Fresh, r.Nondeterministic, r.Cost = true, true, batchSize
	return r.Affecting(impact.Use, oneKey)
}

func operationRoutes() []engine.Route {
	encrypting := operation("encrypt/{name}", "encrypt data", encrypt)
	encrypting.Exists, encrypting.Fresh = existsOrStays, false
	return []engine.Route{
		encrypting,
		operation("decrypt/{name}", "decrypt data", decrypt).
			Disclosing("Returns the plaintext of a transit ciphertext."),
		operation("rewrap/{name}", "re-encrypt a ciphertext with a newer key version", rewrap),
		operation("datakey/plaintext/{name}", "generate a data key, and return it with its ciphertext", plaintextDataKey).
			Disclosing("Returns a new data key."),
		operation("datakey/wrapped/{name}", "generate a data key, and return only its ciphertext", wrappedDataKey),
		operation("sign/{name}", "sign data", signData),
		operation("sign/{name}/{urlalgorithm}", "sign data with the hash function in the path", signData).SameAs("sign/{name}"),
		operation("verify/{name}", "verify a signature or an HMAC", verify),
		operation("verify/{name}/{urlalgorithm}", "verify with the hash function in the path", verify).SameAs("verify/{name}"),
		operation("hmac/{name}", "compute an HMAC", computeHMAC),
		operation("hmac/{name}/{urlalgorithm}", "compute an HMAC with the hash function in the path", computeHMAC).SameAs("hmac/{name}"),
	}
}

func keyRoutes() []engine.Route {
	csr := engine.Handle(engine.Write, "keys/{name}/csr", "sign a certificate request with a key", signRequest).AsReadOnly().InVault(unknownKey).
		Affecting(impact.Use, oneKey)
	csr.Fresh, csr.Nondeterministic = true, true
	create := engine.Handle(engine.Write, "keys/{name}", "create a key", createKey).Affecting(impact.Change, oneKey)
	return []engine.Route{
		engine.Handle(engine.List, "keys", "list keys", listNames("keys")).Affecting(impact.Describe),
		create.Shaped(creationShape(create)),
		engine.Handle(engine.Read, "keys/{name}", "read the settings and public keys of a key", readKey).Shaped(keyShape).Affecting(impact.Describe, oneKey),
		engine.Handle(engine.Delete, "keys/{name}", "delete a key, and destroy it after the waiting period", deleteKey).Affecting(impact.Destroy, oneKey),
		engine.Handle(engine.Write, "keys/{name}/config", "change the settings of a key", configureKey).InVault(unknownKey).Freeing().
			Affecting(impact.Configure|impact.Relabel, oneKey),
		engine.Handle(engine.Write, "keys/{name}/rotate", "add a version to a key", rotateKey).InVault(unknownKey).Freeing().Affecting(impact.Change, oneKey),
		engine.Handle(engine.Write, "keys/{name}/trim", "destroy old versions of a key", trimKey).InVault(unknownKey).Freeing().Affecting(impact.Destroy, oneKey),
		engine.Handle(engine.Write, "keys/{name}/undelete", "undelete a key during its waiting period", undeleteKey).Affecting(impact.Change, oneKey),
		engine.Handle(engine.Read, "keys/{name}/usage", "read who uses each version of a key", readUsage).Affecting(impact.Describe, oneKey),
		csr,
		engine.Handle(engine.Write, "keys/{name}/set-certificate", "store the certificate chain of a key version", setCertificate).InVault(unknownKey).
			Affecting(impact.Change, oneKey),
	}
}

func transferRoutes() []engine.Route {
	const (
		exported = "Returns a transit key. The key must be exportable, except for its public part."
		wrapped  = "Returns a transit key, encrypted to an RSA key of the mount. The key must be exportable."
		compared = "Compares a backup with the transit key of the same name."
	)
	wrapping := engine.Handle(engine.Read, "wrapping_key", "read the public key for importing keys", readWrappingKey).Affecting(impact.Use)
	wrapping.Initializes, wrapping.Leader = true, true // a follower would generate a key in vain
	return []engine.Route{
		wrapping,
		engine.Handle(engine.Write, "keys/{name}/import", "create a key from existing key material", importKey).Accepts(schema.OneOf("ciphertext", "public_key")).
			Affecting(impact.Change, oneKey),
		engine.Handle(engine.Write, "keys/{name}/import_version", "add a version to an imported key", importVersion).InVault(unknownKey).
			Accepts(schema.OneOf("ciphertext", "public_key")).Affecting(impact.Change, oneKey),
		engine.Handle(engine.Read, "export/{type}/{name}", "export the versions of a key", exportKey).Issuing().Affecting(impact.Reveal, oneKey).Disclosing(exported),
		engine.Handle(engine.Read, "export/{type}/{name}/{version}", "export one version of a key", exportKey).Issuing().
			SameAs("export/{type}/{name}").Affecting(impact.Reveal, oneKey).Disclosing(exported),
		engine.Handle(engine.Read, "byok-export/{destination}/{source}", "export the versions of a key, encrypted to an RSA key", exportWrapped).Issuing().
			Affecting(impact.Reveal, keyPrefix+"{source}").Disclosing(wrapped),
		engine.Handle(engine.Read, "byok-export/{destination}/{source}/{version}", "export one version of a key, encrypted to an RSA key", exportWrapped).Issuing().
			SameAs("byok-export/{destination}/{source}").Affecting(impact.Reveal, keyPrefix+"{source}").Disclosing(wrapped),
		engine.Handle(engine.Read, "backup/{name}", "back up a key in plaintext", backUpKey).Issuing().Affecting(impact.Reveal, oneKey).
			Disclosing("Returns all versions of a transit key. The key must be exportable and allow plaintext backups."),
		engine.Handle(engine.Write, "restore", "restore a key from a backup", restoreKey).AffectingMount(impact.Probe | impact.Change).Disclosing(compared),
		engine.Handle(engine.Write, "restore/{name}", "restore a key from a backup under another name", restoreKey).
			Affecting(impact.Probe|impact.Change, oneKey).Disclosing(compared),
	}
}

func mountRoutes() []engine.Route {
	return []engine.Route{
		engine.Handle(engine.Write, "hash", "hash data", hashData).AsReadOnly().Affecting(impact.None),
		engine.Handle(engine.Write, "hash/{urlalgorithm}", "hash data with the function in the path", hashData).AsReadOnly().Affecting(impact.None),
		engine.Handle(engine.Write, "random", "generate random bytes", randomBytes).AsReadOnly().Affecting(impact.None),
		engine.Handle(engine.Write, "random/{source}", "generate random bytes, with the source or their number in the path", randomBytes).AsReadOnly().
			Affecting(impact.None),
		engine.Handle(engine.Write, "random/{source}/{urlbytes}", "generate random bytes, with the source and their number in the path", randomBytes).AsReadOnly().
			Affecting(impact.None),
		engine.Handle(engine.Read, configPath, "read the settings of the mount", readConfig),
		engine.Handle(engine.Write, configPath, "change the settings of the mount", writeConfig),
		engine.Handle(engine.Read, cachePath, "read the cache size, which has no effect", readCacheConfig),
		engine.Handle(engine.Write, cachePath, "store a cache size, which has no effect", writeCacheConfig),
		engine.Handle(engine.List, "deleted", "list the keys that wait for their destruction", listNames("deleted")),
		engine.Handle(engine.Read, "deleted/{id}", "read when a deleted key will be destroyed", readDeleted),
		engine.Handle(engine.List, "receipts", "list destruction receipts", listNames("receipts")),
		engine.Handle(engine.Read, "receipts/{id}", "read a destruction receipt", readReceipt),
		engine.Handle(engine.Delete, "receipts/{id}", "delete a destruction receipt", deleteReceipt),
	}
}

func listNames(directory string) func(context.Context, *engine.Call, *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	return func(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
		return engine.ListNames(in, engine.Names(call.Tx, directory, in.After)), nil
	}
}

// due runs a task of engine.Plan: "rotate/NAME", "trim/NAME" or "destroy/...".
func due(ctx context.Context, call *engine.Call) error {
	switch task, rest, _ := strings.Cut(call.Path, "/"); task {
	case "rotate":
		return rotateOnSchedule(ctx, call, rest)
	case "trim":
		return continueTrim(call, rest)
	case "destroy":
		return destroyDeleted(call, rest)
	}
	return nil
}

// optionalParam returns a path parameter, or "" if the route has none of that name.
func optionalParam(call *engine.Call, name string) string {
	if !slices.Contains(call.Route.Params, name) {
		return ""
	}
	return call.Param(name)
}

func invalid(format string, args ...any) error { return fault.New(fault.Invalid, format, args...) }

func precondition(format string, args ...any) error {
	return fault.New(fault.Precondition, format, args...)
}

func corrupt(err error) error {
	return fault.Wrap(err, fault.Internal, "cannot use the stored key: it is corrupt, or a newer version wrote it")
}
