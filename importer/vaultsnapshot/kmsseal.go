package vaultsnapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/ambient"
)

// kmsSeal is the Seal of a Vault that AWS KMS unseals.
type kmsSeal struct{ client aws.Client }

// ParseKMSSeal finds the awskms seal in Vault's server configuration. Without keys in the block, it
// uses the AWS credentials of the process.
func ParseKMSSeal(text []byte) (Seal, error) {
	settings, err := sealSettings(text, "awskms")
	if err != nil {
		return nil, err
	}
	c := aws.Client{Service: "kms", Target: "TrentService", Region: cmp.Or(settings["region"], os.Getenv("AWS_REGION"))}
	if !aws.IsRegion(c.Region) {
		return nil, errors.New("the seal block has no valid region; add it to a copy of the file, or set AWS_REGION")
	}
	if c.Endpoint = cmp.Or(settings["endpoint"], aws.Endpoint(c.Service, c.Region)); !strings.Contains(c.Endpoint, "://") {
		c.Endpoint = "https://" + c.Endpoint
	}
	if err := cloud.CheckURL(c.Endpoint); err != nil {
		return nil, fmt.Errorf("the seal's endpoint %w", err)
	}
	switch id, key := settings["access_key"], settings["secret_key"]; {
	case id != "" && key != "":
		c.Credentials = aws.Static{AccessKeyID: id, SecretAccessKey: key, SessionToken: settings["session_token"]}
	case id != "" || key != "":
		return nil, errors.New("the seal block has only one of access_key and secret_key; set both in a copy of the file, or neither to use your own AWS credentials")
	default:
		c.Credentials = aws.Cached(ambient.Default(c.Region))
	}
	c.Transport, err = cloud.TLSFiles{}.Transport()
	return &kmsSeal{c}, err
}

// Decrypt implements Seal. KMS sees only the data key.
func (s *kmsSeal) Decrypt(ctx context.Context, value Encrypted) ([]byte, error) {
	in := struct{ CiphertextBlob []byte }{value.DataKey}
	if len(value.DataKey) == 0 {
		return nil, unsupported("an AWS KMS seal without a data key", migrateSeal)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var out struct{ Plaintext []byte }
	if err := cloud.Retry(ctx, func() error { return s.client.Call(ctx, "Decrypt", in, &out) }); err != nil {
		return nil, fmt.Errorf("AWS KMS cannot decrypt the snapshot: %w; check the seal's region, and that the credentials have kms:Decrypt on its key", err)
	}
	key, err := consumeKey(out.Plaintext)
	if err != nil {
		return nil, cloud.Malformed("AWS KMS")
	}
	plaintext, err := key.Open(nil, nil, slices.Concat(value.Nonce, value.Ciphertext), nil)
	if err != nil {
		return nil, errDamaged
	}
	return plaintext, nil
}
