package azure

import (
	"context"
	"path"

	"github.com/Azure/azure-sdk-for-go/sdk/security/keyvault/azkeys"

	"github.com/conclave-secrets/conclave/internal/cloud"
)

// WrapKey encrypts with the newest version of an RSA key, and returns that version.
func (v *Vault) WrapKey(ctx context.Context, name string, plaintext []byte) (version string, blob []byte, err error) {
	out, err := v.useKey(ctx, plaintext, func(c *azkeys.Client, in azkeys.KeyOperationParameters) (azkeys.KeyOperationResult, error) {
		out, err := c.WrapKey(ctx, name, "", in, nil)
		return out.KeyOperationResult, err
	})
	return path.Base(string(valueOf(out.KID))), out.Result, err
}

// UnwrapKey decrypts the result of WrapKey.
func (v *Vault) UnwrapKey(ctx context.Context, name, version string, blob []byte) ([]byte, error) {
	out, err := v.useKey(ctx, blob, func(c *azkeys.Client, in azkeys.KeyOperationParameters) (azkeys.KeyOperationResult, error) {
		out, err := c.UnwrapKey(ctx, name, version, in, nil)
		return out.KeyOperationResult, err
	})
	return out.Result, err
}

type keyOperation func(*azkeys.Client, azkeys.KeyOperationParameters) (azkeys.KeyOperationResult, error)

func (v *Vault) useKey(ctx context.Context, value []byte, operate keyOperation) (out azkeys.KeyOperationResult, _ error) {
	client, err := azkeys.NewClient(placeholder, deferred{}, &azkeys.ClientOptions{ClientOptions: v.options()})
	if err != nil {
		return out, err
	}
	err = cloud.Retry(ctx, func() (err error) {
		out, err = operate(client, azkeys.KeyOperationParameters{Algorithm: new(azkeys.EncryptionAlgorithmRSAOAEP256), Value: value})
		return v.explain(ctx, err)
	})
	if err == nil && len(out.Result) == 0 {
		err = cloud.Malformed(v.URL)
	}
	return out, err
}
