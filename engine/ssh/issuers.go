package ssh

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	defaultRef = "default"
	maxIssuers = 100
)

type (
	issuer  = peerv1.SSHCatalog_Issuer
	nothing = conclavev1.Nothing
)

func issuerRoutes() []engine.Route {
	const one = issuerPrefix + "{issuer_ref}"
	named := func(r engine.Route) engine.Route {
		r.Synonyms = issuerSynonyms
		return r
	}
	return []engine.Route{
		random(engine.Handle(engine.Write, "config/ca", "generate or import the default issuer", configureCA)),
		engine.Handle(engine.Read, "config/ca", "read the public key of the default issuer", readCA).InVault(badRequest),
		named(engine.Handle(engine.Delete, "config/ca", "delete the default issuer", deleteIssuer)).AffectingMount(impact.Destroy).WithAccess(impact.Withdraws),
		random(engine.Handle(engine.Write, "issuers/import", "generate or import an issuer", addIssuer).WithCounterpart("config/ca")),
		random(engine.Handle(engine.Write, "issuers/import/{issuer_name}", "generate or import an issuer with a name", addIssuer).WithCounterpart("config/ca")),
		engine.Handle(engine.List, "issuers", "list issuers", listIssuers),
		named(engine.Handle(engine.Read, one, "read an issuer", readIssuer)),
		named(engine.Handle(engine.Delete, one, "delete an issuer", deleteIssuer)).WithCounterpart("config/ca").AffectingMount(impact.Destroy).WithAccess(impact.Withdraws),
		named(engine.Handle(engine.Write, one+"/revoke", "revoke an issuer with all of its certificates", revokeIssuer)).WithCounterpart("config/ca").
			Affecting(impact.Configure).WithAccess(impact.Withdraws),
		engine.Handle(engine.Read, "config/issuers", "read which issuer is the default", readDefault),
		engine.Handle(engine.Write, "config/issuers", "select the default issuer", writeDefault).WithCounterpart("config/ca"),
		engine.HandleRaw(engine.Read, "public_key", "read the public key of the default issuer", engine.Raw{}, readPublicKey).AsPublic(),
		engine.HandleRaw(engine.Read, one+"/public_key", "read the public key of an issuer", engine.Raw{}, readPublicKey).AsPublic(),
		engine.HandleRaw(engine.Read, "public_keys", "read the public keys of all issuers that are not revoked", engine.Raw{}, readPublicKeys).AsPublic(),
	}
}

// issuerSynonyms returns the request for each way of naming its issuer.
func issuerSynonyms(call *engine.Call, _ proto.Message) (all []engine.Synonym, _ error) {
	c, err := sharedCatalog(call)
	i, unknown := c.find(call.Path)
	if unknown != nil {
		return nil, err
	}
	refs := []string{i.Id}
	if i.Name != "" {
		refs = append(refs, i.Name)
	}
	if i.Id == c.DefaultId {
		refs = append(refs, defaultRef)
	}
	_, operation, _ := strings.Cut(call.Route.Pattern, "+")
	for _, ref := range refs {
		all = append(all, engine.Synonym{Verb: call.Route.Verb, Path: issuerPrefix + ref + operation})
	}
	return all, err
}

type catalog struct{ *peerv1.SSHCatalog }

func loadCatalog(tx engine.Tx) (catalog, error) {
	c, _, err := engine.Load(tx, catalogPath, new(peerv1.SSHCatalog))
	return catalog{c}, err
}

// sharedCatalog is loadCatalog for callers that do not modify the result.
func sharedCatalog(call *engine.Call) (catalog, error) {
	c, ok, err := engine.Parsed(call, catalogPath, func(r *engine.Record) (*peerv1.SSHCatalog, error) {
		c := new(peerv1.SSHCatalog)
		if err := proto.Unmarshal(r.Value, c); err != nil {
			return nil, corrupt(err, "list of issuers")
		}
		return c, nil
	})
	if !ok {
		c = new(peerv1.SSHCatalog)
	}
	return catalog{c}, err
}

func (c catalog) save(tx engine.Tx) error { return engine.Store(tx, catalogPath, c.SSHCatalog) }

// find resolves an ID or a name. "default" and "" mean the default issuer.
func (c catalog) find(ref string) (*issuer, error) {
	if ref == defaultRef || ref == "" {
		if ref = c.DefaultId; ref == "" {
			return nil, fault.New(fault.NotFound, "keys haven't been configured yet: write config/ca, or select a default issuer in config/issuers")
		}
	}
	for _, i := range c.Issuers {
		if i.Id == ref || i.Name == ref {
			return i, nil
		}
	}
	return nil, fault.New(fault.NotFound, "unknown issuer %.128q; list issuers to see the valid names", ref)
}

func findIssuer(tx engine.Tx, ref string) (catalog, *issuer, error) {
	c, err := loadCatalog(tx)
	if err != nil {
		return c, nil, err
	}
	i, err := c.find(ref)
	return c, i, err
}

// usable is find for an issuer that must not be revoked.
func (c catalog) usable(tx engine.Tx, ref string) (*issuer, error) {
	i, err := c.find(ref)
	if err != nil {
		return nil, err
	}
	if revoked, err := keyIsRevoked(tx, i.PublicKey); err != nil || revoked {
		return nil, cmp.Or[error](err, fault.New(fault.Precondition, "the issuer %s is revoked; add another with issuers/import, and make it the default or the role's issuer_ref", cmp.Or(i.Name, i.Id)))
	}
	return i, nil
}

func (c catalog) describe(tx engine.Tx, i *issuer) (*conclavev1.SSHIssuer, error) {
	text, err := line(i.PublicKey)
	if err != nil {
		return nil, err
	}
	revoked, err := keyIsRevoked(tx, i.PublicKey)
	return &conclavev1.SSHIssuer{IssuerId: i.Id, IssuerName: i.Name, PublicKey: text, IsDefault: i.Id == c.DefaultId, Revoked: revoked}, err
}

// loadSigner returns the key of an issuer.
func loadSigner(call *engine.Call, i *issuer) (ssh.AlgorithmSigner, error) {
	signer, ok, err := engine.Parsed(call, issuerPrefix+i.Id, func(r *engine.Record) (ssh.AlgorithmSigner, error) {
		var stored peerv1.SSHIssuerRecord
		if err := proto.Unmarshal(r.Value, &stored); err != nil {
			return nil, corrupt(err, "issuer")
		}
		key, err := x509.ParsePKCS8PrivateKey(stored.PrivateKey)
		if err != nil {
			return nil, corrupt(err, "issuer")
		}
		signer, err := ssh.NewSignerFromKey(key)
		if err != nil {
			return nil, corrupt(err, "issuer")
		}
		return signer.(ssh.AlgorithmSigner), nil
	})
	if err == nil && !ok {
		err = fault.New(fault.Internal, "the key of the issuer is missing")
	}
	return signer, err
}

func configureCA(ctx context.Context, call *engine.Call, in *conclavev1.SSHIssuerRequest) (*conclavev1.SSHPublicKey, error) {
	c, err := loadCatalog(call.Tx)
	if err != nil {
		return nil, err
	}
	if c.DefaultId != "" {
		return nil, invalid("keys are already configured; delete them before reconfiguring, or add an issuer with issuers/import")
	}
	in = proto.CloneOf(in)
	in.SetDefault = true
	i, err := addIssuer(ctx, call, in)
	return &conclavev1.SSHPublicKey{PublicKey: i.GetPublicKey()}, err
}

func readCA(ctx context.Context, call *engine.Call, in *nothing) (*conclavev1.SSHPublicKey, error) {
	i, err := readIssuer(ctx, call, in)
	return &conclavev1.SSHPublicKey{PublicKey: i.GetPublicKey()}, err
}

func addIssuer(ctx context.Context, call *engine.Call, in *conclavev1.SSHIssuerRequest) (*conclavev1.SSHIssuer, error) {
	c, err := loadCatalog(call.Tx)
	if err != nil {
		return nil, err
	}
	name := cmp.Or(call.Path, in.IssuerName)
	switch _, unknown := c.find(name); {
	case len(c.Issuers) >= maxIssuers:
		return nil, fault.New(fault.Precondition, "a mount can have %d issuers; delete one first", maxIssuers)
	case name == "":
	case in.IssuerName != "" && in.IssuerName != name:
		return nil, invalid("issuer_name differs from the name in the path")
	case engine.CheckItemName(name) != nil:
		return nil, engine.CheckItemName(name)
	case name == defaultRef:
		return nil, invalid("the name default is reserved; use set_default=true")
	case unknown == nil:
		return nil, fault.New(fault.AlreadyExists, "an issuer named %s already exists", name)
	}
	key, public, err := issuerKey(ctx, call, in)
	if err != nil {
		return nil, err
	}
	i := &issuer{Id: newID(call), Name: name, PublicKey: public.Marshal()}
	if at := slices.IndexFunc(c.Issuers, func(other *issuer) bool { return bytes.Equal(other.PublicKey, i.PublicKey) }); at >= 0 {
		return nil, fault.New(fault.AlreadyExists, "the issuer %s already has this key", c.Issuers[at].Id)
	}
	if revoked, err := keyIsRevoked(call.Tx, i.PublicKey); err != nil || revoked {
		return nil, cmp.Or(err, invalid("this key was revoked; generate a new one"))
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, invalid("private_key is not a valid key")
	}
	if in.SetDefault || len(c.Issuers) == 0 {
		c.DefaultId = i.Id
	}
	c.Issuers = append(c.Issuers, i)
	call.Audit("issuer_id", i.Id)
	call.Audit("fingerprint", ssh.FingerprintSHA256(public))
	if err := cmp.Or(c.save(call.Tx), engine.Store(call.Tx, issuerPrefix+i.Id, &peerv1.SSHIssuerRecord{PrivateKey: der, Created: call.Now.Unix()})); err != nil {
		return nil, err
	}
	return c.describe(call.Tx, i)
}

// issuerKey generates or imports the key that a request describes.
func issuerKey(ctx context.Context, call *engine.Call, in *conclavev1.SSHIssuerRequest) (key crypto.Signer, public ssh.PublicKey, err error) {
	imported := in.PrivateKey != "" || in.PublicKey != ""
	switch {
	case imported && in.GetGenerateSigningKey():
		err = invalid("public_key and private_key must not be set when generate_signing_key is true")
	case in.PrivateKey != "":
		key, err = parsePrivateKey(in.PrivateKey)
	case imported, in.GenerateSigningKey != nil && !in.GetGenerateSigningKey():
		err = invalid("missing private_key; omit public_key and set generate_signing_key=true to generate a key")
	default:
		key, err = generateKey(ctx, call, in.KeyType, in.KeyBits)
	}
	if err != nil {
		return nil, nil, err
	}
	if public, err = ssh.NewPublicKey(key.Public()); err != nil || in.PublicKey == "" {
		return key, public, err
	}
	claimed, err := parseKey("public_key", in.PublicKey)
	if err == nil && !bytes.Equal(claimed.Marshal(), public.Marshal()) {
		err = invalid("public_key does not belong to private_key")
	}
	return key, public, err
}

func readIssuer(_ context.Context, call *engine.Call, _ *nothing) (*conclavev1.SSHIssuer, error) {
	c, i, err := findIssuer(call.Tx, call.Path)
	if err != nil {
		return nil, err
	}
	return c.describe(call.Tx, i)
}

func listIssuers(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.SSHIssuerList, error) {
	c, err := loadCatalog(call.Tx)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(c.Issuers, func(a, b *issuer) int { return cmp.Compare(a.Id, b.Id) })
	page, next := engine.Page(c.Issuers, in.After, in.Limit, (*issuer).GetId)
	out := &conclavev1.SSHIssuerList{KeyInfo: map[string]*conclavev1.SSHIssuer{}, NextAfter: next}
	for _, i := range page {
		out.Keys = append(out.Keys, i.Id)
		if out.KeyInfo[i.Id], err = c.describe(call.Tx, i); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func deleteIssuer(_ context.Context, call *engine.Call, _ *nothing) (*nothing, error) {
	c, i, err := findIssuer(call.Tx, call.Path)
	if err != nil {
		return nil, err
	}
	c.Issuers = slices.DeleteFunc(c.Issuers, func(other *issuer) bool { return other == i })
	if c.DefaultId == i.Id {
		if c.DefaultId = ""; len(c.Issuers) > 0 {
			call.Warn("The mount has no default issuer now; select one in config/issuers")
		}
	}
	call.Audit("issuer_id", i.Id)
	call.Tx.Delete(issuerPrefix + i.Id)
	return new(nothing), c.save(call.Tx)
}

func revokeIssuer(_ context.Context, call *engine.Call, _ *nothing) (*conclavev1.SSHIssuer, error) {
	c, i, err := findIssuer(call.Tx, call.Path)
	if err != nil {
		return nil, err
	}
	out, err := c.describe(call.Tx, i)
	if err != nil {
		return nil, err
	}
	out.Revoked = true
	return out, revokeKey(call, i.Id, i.PublicKey)
}

func readDefault(_ context.Context, call *engine.Call, _ *nothing) (*conclavev1.SSHIssuersConfig, error) {
	_, i, err := findIssuer(call.Tx, defaultRef)
	return &conclavev1.SSHIssuersConfig{Default: i.GetId()}, err
}

func writeDefault(_ context.Context, call *engine.Call, in *conclavev1.SSHIssuersConfig) (*conclavev1.SSHIssuersConfig, error) {
	if in.Default == "" {
		return nil, invalid("missing default: specify the name or ID of an issuer")
	}
	c, err := loadCatalog(call.Tx)
	if err != nil {
		return nil, err
	}
	i, err := c.usable(call.Tx, in.Default)
	if err != nil {
		return nil, err
	}
	c.DefaultId = i.Id
	return &conclavev1.SSHIssuersConfig{Default: i.Id}, c.save(call.Tx)
}

func readPublicKey(_ context.Context, call *engine.Call, _ *conclavev1.RawRequest) (*conclavev1.RawResponse, error) {
	c, err := loadCatalog(call.Tx)
	if err != nil {
		return nil, err
	}
	i, err := c.usable(call.Tx, call.Path)
	if err != nil {
		return nil, err
	}
	text, err := line(i.PublicKey)
	return &conclavev1.RawResponse{ContentType: "text/plain", Body: []byte(text)}, err
}

func readPublicKeys(_ context.Context, call *engine.Call, _ *conclavev1.RawRequest) (*conclavev1.RawResponse, error) {
	c, err := loadCatalog(call.Tx)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.RawResponse{ContentType: "text/plain"}
	for _, i := range c.Issuers {
		described, err := c.describe(call.Tx, i)
		if err != nil {
			return nil, err
		}
		if !described.Revoked {
			out.Body = append(out.Body, described.PublicKey...)
		}
	}
	if out.Body == nil {
		return nil, fault.New(fault.NotFound, "the mount has no valid issuer; add one with issuers/import")
	}
	return out, nil
}
