package vaultimport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/importer/vaultsnapshot"
)

// Snapshot is a decrypted Raft snapshot of the source. It exists only in memory.
type Snapshot struct {
	contents *vaultsnapshot.Contents
	saved    time.Time
}

// SnapshotOptions say how to decrypt a snapshot, and what to take from it.
type SnapshotOptions struct {
	// Tokens includes live service tokens, except root tokens.
	Tokens bool
	// UnsealKey returns the nth of the needed keys, counted from 1, or io.EOF. If that key is
	// malformed, the function is called again with the reason. The result is wiped.
	UnsealKey func(n, needed int, rejected error) ([]byte, error)
	// SealConfig is the server configuration of a source with a transit or AWS KMS seal. SealToken,
	// if set, supplies a transit seal's token when the configuration has none.
	SealConfig []byte
	SealToken  func() ([]byte, error)
}

// OpenSnapshot decrypts the output of `vault operator raft snapshot save`. It verifies the file
// before it asks for keys.
func OpenSnapshot(ctx context.Context, file io.Reader, o SnapshotOptions) (*Snapshot, error) {
	archive, err := vaultsnapshot.Read(file)
	if err != nil {
		return nil, err
	}
	keys := new(vaultsnapshot.UnsealKeys)
	defer keys.Wipe()
	var seal vaultsnapshot.Seal = keys
	if archive.SealType != "shamir" {
		seal, err = o.autoSeal(archive.SealType)
	} else {
		err = o.collect(keys, archive.Threshold)
	}
	if err != nil {
		return nil, err
	}
	storage, err := archive.Unseal(ctx, seal)
	if err != nil {
		return nil, err
	}
	contents, err := vaultsnapshot.Load(storage, vaultsnapshot.Options{Now: time.Now(), Tokens: o.Tokens})
	if err != nil {
		return nil, err
	}
	return &Snapshot{contents, archive.Time}, nil
}

func (o SnapshotOptions) collect(keys *vaultsnapshot.UnsealKeys, needed int) error {
	if o.SealConfig != nil || o.UnsealKey == nil {
		return errors.New("the snapshot needs unseal keys; omit --seal-config")
	}
	var rejected error
	for keys.Len() < needed {
		key, err := o.UnsealKey(keys.Len()+1, needed, rejected)
		if errors.Is(err, io.EOF) {
			return fmt.Errorf("the snapshot needs %d unseal keys, but got %d; supply one key on each line, after the source token unless VAULT_TOKEN is set", needed, keys.Len())
		}
		if err != nil {
			return err
		}
		if rejected = keys.Add(key); rejected != nil {
			rejected = fmt.Errorf("unseal key %d: %w", keys.Len()+1, rejected)
		}
		secret.Wipe(key)
	}
	return nil
}

func (o SnapshotOptions) autoSeal(sealType string) (vaultsnapshot.Seal, error) {
	if o.SealConfig == nil {
		return nil, fmt.Errorf("the snapshot has a seal of type %s, so recovery keys cannot decrypt it; specify Vault's server configuration with --seal-config", sealType)
	}
	if sealType == "awskms" {
		return vaultsnapshot.ParseKMSSeal(o.SealConfig)
	}
	seal, err := vaultsnapshot.ParseTransitSeal(o.SealConfig)
	if err != nil {
		return nil, fmt.Errorf("--seal-config: %w", err)
	}
	if seal.Token == "" && o.SealToken != nil {
		var token []byte
		token, err = o.SealToken()
		seal.Token = string(token)
	}
	return seal, err
}

func (s *Snapshot) sortedMounts() []*vaultsnapshot.Mount {
	return slices.SortedFunc(maps.Values(s.contents.Mounts), func(a, b *vaultsnapshot.Mount) int { return strings.Compare(a.Path, b.Path) })
}
