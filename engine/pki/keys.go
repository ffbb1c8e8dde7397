package pki

import (
	"bytes"
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
)

func keyRoutes() []engine.Route {
	const pattern = keyPrefix + "{key_ref}"
	return []engine.Route{
		engine.Handle(engine.List, "keys", "list keys", listKeys),
		signing(engine.Handle(engine.Write, "keys/generate/{exported}", "generate a key; the path ends in internal or exported", generateKey).Issuing().
			Disclosing(exportedKey)),
		engine.Handle(engine.Read, pattern, "describe a key", readKey),
		engine.Handle(engine.Write, pattern, "rename a key", renameKey).Accepts(schema.Omitting("key_type", "key_bits")),
		engine.Handle(engine.Delete, pattern, "delete a key that no issuer uses", deleteKey).InVault(missingIsEmpty),
		engine.Handle(engine.Read, "config/keys", "read which key is the default", readDefaultKey),
		without(engine.Handle(engine.Write, "config/keys", "select the default key", setDefaultKey).InVault(missingIsInvalid), "default_follows_latest_issuer"),
	}
}

func listKeys(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.PKIKeyList, error) {
	c, err := readCatalog(call)
	entries, next := page(c.Keys, in)
	out := &conclavev1.PKIKeyList{KeyInfo: map[string]*conclavev1.PKIKeyInfo{}, NextAfter: next}
	for _, e := range entries {
		out.Keys, out.KeyInfo[e.Id] = append(out.Keys, e.Id), &conclavev1.PKIKeyInfo{KeyName: e.Name, IsDefault: e.Id == c.DefaultKey}
	}
	return out, err
}

func generateKey(ctx context.Context, call *engine.Call, in *conclavev1.PKIKeyRequest) (*conclavev1.PKIKey, error) {
	if call.Path != "internal" && call.Path != "exported" {
		return nil, invalid("the path must end in internal or exported; keys in a KMS are not supported")
	}
	c, err := editCatalog(call)
	if err != nil {
		return nil, err
	}
	k, err := c.keyForCA(ctx, call, call.Path, &conclavev1.PKICARequest{KeyType: in.KeyType, KeyBits: in.KeyBits, KeyName: in.KeyName})
	if err != nil {
		return nil, err
	}
	return &conclavev1.PKIKey{KeyId: k.Id, KeyName: k.Name, KeyType: k.kind, PrivateKey: k.exported}, c.save(call)
}

func describeStoredKey(call *engine.Call, e *entry) (*conclavev1.PKIKey, error) {
	key, err := loadKey(call, e.Id)
	if err != nil {
		return nil, err
	}
	kind, _, err := describeKey(key.Public())
	return &conclavev1.PKIKey{KeyId: e.Id, KeyName: e.Name, KeyType: kind, SubjectKeyId: new(colonHex(subjectKeyID(key.Public())))}, err
}

// editKey returns a private catalog and its entry for a key.
func editKey(call *engine.Call, ref string) (catalog, *entry, error) {
	c, err := editCatalog(call)
	if err != nil {
		return c, nil, err
	}
	e, err := c.key(ref)
	return c, e, err
}

func readKey(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.PKIKey, error) {
	_, e, err := editKey(call, call.Path)
	if err != nil {
		return nil, err
	}
	return describeStoredKey(call, e)
}

func renameKey(_ context.Context, call *engine.Call, in *conclavev1.PKIKeyRequest) (*conclavev1.PKIKey, error) {
	c, e, err := editKey(call, call.Path)
	if err != nil {
		return nil, err
	}
	out, err := describeStoredKey(call, e)
	if err != nil {
		return nil, err
	}
	if in.KeyBits != 0 || in.KeyType != "" && in.KeyType != out.KeyType {
		return nil, invalid("the type and size of a key cannot change; generate another key")
	}
	if err := rename("key", c.Keys, e, in.KeyName); err != nil {
		return nil, err
	}
	out.KeyName, out.SubjectKeyId = e.Name, nil
	return out, c.save(call)
}

func deleteKey(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	c, e, err := editKey(call, call.Path)
	if err != nil {
		return nil, err
	}
	if user := find(c.Issuers, func(i *entry) bool { return bytes.Equal(i.Fingerprint, e.Fingerprint) }); user != nil {
		return nil, invalid("the issuer %s uses this key; delete the issuer first", user.Id)
	}
	if c.DefaultKey == e.Id {
		call.Warn("the deleted key was the default; select another at config/keys")
	}
	c.removeKey(call, e.Id)
	return new(conclavev1.Nothing), c.save(call)
}

func readDefaultKey(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.PKIDefault, error) {
	c, err := readCatalog(call)
	return &conclavev1.PKIDefault{Default: c.DefaultKey}, err
}

func setDefaultKey(_ context.Context, call *engine.Call, in *conclavev1.PKIDefault) (*conclavev1.PKIDefault, error) {
	if in.Default == "" {
		return nil, invalid("specify default, the name or ID of a key")
	}
	c, e, err := editKey(call, in.Default)
	if err != nil {
		return nil, err
	}
	c.DefaultKey = e.Id
	return &conclavev1.PKIDefault{Default: e.Id}, c.save(call)
}
