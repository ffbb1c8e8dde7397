package vaultimport

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
)

func (v verifier) compareTransitKey(ctx context.Context, mount, name string) error {
	path := mount + "/keys/" + name
	var theirs, ours struct {
		transitKey
		Derived bool
		Keys    map[string]json.RawMessage
	}
	there, here, err := v.both(ctx, path)
	if err != nil {
		return err
	}
	_, _ = json.Unmarshal(there, &theirs), json.Unmarshal(here, &ours) // a key that was just deleted differs
	equal := theirs.Type == ours.Type && theirs.Latest == ours.Latest && theirs.MinDecryption == ours.MinDecryption
	public := false
	for version, about := range theirs.Keys {
		if key := publicKeyIn(about); key != "" {
			public, equal = true, equal && key == publicKeyIn(ours.Keys[version])
		}
	}
	if equal && !public {
		if equal, err = v.sameSecretKey(ctx, mount, name, theirs.Type, theirs.Derived); err != nil {
			return err
		}
		if len(theirs.Keys) > 1 {
			v.remark(path, "only its latest version is compared")
		}
	}
	v.result("keys", path, equal, "the keys or their versions differ")
	return nil
}

func publicKeyIn(data json.RawMessage) string {
	var about struct {
		Key string `json:"public_key"`
	}
	_ = json.Unmarshal(data, &about) // a symmetric key has a number instead
	return strings.TrimSpace(about.Key)
}

// sameSecretKey reports whether the cluster accepts what the source's key produces.
func (v verifier) sameSecretKey(ctx context.Context, mount, name, kind string, derived bool) (bool, error) {
	probe := asJSON([]byte("conclave import verify"))
	produce, check, in, out := "encrypt", "decrypt", "plaintext", "ciphertext"
	if kind == "hmac" || kind == "ed25519" {
		produce, check, in, out = "hmac", "verify", "input", "hmac"
	}
	input := object{in: probe}
	if derived && produce == "encrypt" {
		input["context"] = probe
	}
	response, err := v.from.request(ctx, mount+"/"+produce+"/"+name, "", input)
	if err != nil {
		return false, needing(err, "update on "+mount+"/"+produce+"/"+name)
	}
	delete(input, "plaintext")
	input[out] = json.RawMessage(fieldOf(response.Data, out))
	result, err := v.to.Call(ctx, "write", mount+"/"+check+"/"+name, input)
	if refused(err) {
		return false, nil
	}
	return fieldOf(result, "plaintext") == string(probe) || fieldOf(result, "valid") == "true", err
}

func needing(err error, permission string) error {
	if errors.Is(err, errForbidden) {
		return fmt.Errorf("%w; it needs %s", err, permission)
	}
	return err
}

func (v verifier) compareIssuers(ctx context.Context, mount string) error {
	issuers, err := v.issuersOf(ctx, mount)
	for _, theirs := range issuers {
		paths := []string{theirs.path}
		if theirs.Default {
			paths = append(paths, mount+"/issuer/default")
		}
		equal := true
		for _, path := range paths {
			ours, err := v.have(ctx, path)
			if err != nil && !refused(err) {
				return err
			}
			equal = equal && theirs.certificate.Equal(certificateIn(ours)) && fieldOf(ours, "key_id") != `""`
		}
		v.result("keys", theirs.path, equal, "the cluster lacks this issuer or its key, or has another default issuer")
	}
	return err
}

func (v verifier) compareSSHCA(ctx context.Context, mount string) error {
	path := mount + "/config/ca"
	theirs, ours, err := v.both(ctx, path)
	if errors.Is(err, errStatus) || err == nil && theirs == nil {
		v.remark(path, "the source returns no CA")
		return nil
	}
	if err != nil && !refused(err) {
		return err
	}
	a, b := strings.Fields(publicKeyIn(theirs)), strings.Fields(publicKeyIn(ours)) // a comment can follow
	v.result("keys", path, len(a) > 1 && len(b) > 1 && a[1] == b[1], "the public keys differ")
	return nil
}

// compareTokenKeys checks that the cluster publishes the keys that verify identity tokens.
func (v verifier) compareTokenKeys(ctx context.Context) error {
	const path = "identity/oidc/.well-known/keys"
	var theirs, ours []struct{ Kid, N, E, X, Y string }
	if roles, err := v.from.list(ctx, "identity/oidc/role"); len(roles) == 0 {
		return v.failed(path, err)
	}
	response, err := v.from.request(ctx, path, "", nil)
	if _ = json.Unmarshal(response.Keys, &theirs); len(theirs) == 0 {
		return v.failed(path, err)
	}
	var published struct{ Body []byte }
	if _, _, err := v.find(ctx, path, &published); err != nil {
		return v.failed(path, err)
	}
	_ = json.Unmarshal([]byte(fieldOf(published.Body, "keys")), &ours) // then it has none
	for _, key := range theirs {
		v.result("keys", path, slices.Contains(ours, key), fmt.Sprintf("the cluster does not publish the key %.64q", key.Kid))
	}
	return nil
}
