//go:build linux

package setup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/private"
	"github.com/conclave-secrets/conclave/seal"
	"github.com/conclave-secrets/conclave/server"
)

// Both seals have the type file. Their names differ, so that consent to one never covers the other.
const (
	noSeal   = "shares"
	tpmSeal  = "tpm"
	diskSeal = "disk-key"
)

const (
	tpmCredential = "/etc/conclave/tpm.cred"
	tpmDropIn     = unitFile + ".d/setup-tpm.conf"
)

func sealNames(choice string) []string {
	if choice == noSeal {
		return nil
	}
	return []string{choice}
}

// sealKeyPath is where the node reads a key that setup creates. It is empty for other seals.
func (s *setup) sealKeyPath(name string) string {
	switch {
	case name == tpmSeal:
		return "/run/credentials/" + unit + "/tpm"
	case name == diskSeal:
		return filepath.Join(filepath.Dir(s.configFile()), diskSeal)
	}
	return ""
}

func newSealKey() []byte {
	key := make([]byte, seal.KeySize)
	_, _ = rand.Read(key)
	return key
}

// newTPMKey binds the key to no PCRs, so that a firmware update cannot keep the node from starting.
// systemd 252 encrypts such a key but cannot decrypt it, so it gets PCR 16, which no boot changes.
func newTPMKey(ctx context.Context) (encrypted []byte, err error) {
	key := newSealKey()
	defer secret.Wipe(key)
	for _, pcrs := range []string{"", "16"} {
		if encrypted, err = command(ctx, key, "systemd-creds", "encrypt", "--with-key=tpm2", "--tpm2-pcrs="+pcrs, "--name=tpm", "-", "-"); err != nil {
			return nil, err
		}
		var decrypted []byte
		decrypted, err = command(ctx, encrypted, "systemd-creds", "decrypt", "--name=tpm", "-", "-")
		if secret.Wipe(decrypted); err == nil {
			return encrypted, nil
		}
	}
	return nil, err
}

func (s *setup) checkTPM(seals []string) error {
	if !slices.Contains(seals, tpmSeal) {
		return nil
	}
	if !s.managed() {
		return errors.New("the seal tpm requires the systemd service, so it does not work with --config")
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.Wait)
	defer cancel()
	if _, err := newTPMKey(ctx); err != nil {
		return fmt.Errorf("the seal tpm requires a TPM 2.0, systemd 250 and the libraries that tpm2-tools installs: %w", err)
	}
	return nil
}

// createSealKeys never replaces a key, because it may open data that was moved elsewhere.
func (s *setup) createSealKeys(ctx context.Context, seals []string) error {
	if name := s.sealKeyPath(diskSeal); slices.Contains(seals, diskSeal) {
		var err error
		if !exists(name) {
			err = private.Replace(name, newSealKey())
		}
		if err = cmp.Or(err, s.giveToNode(name)); err != nil {
			return err
		}
	}
	switch {
	case !s.managed():
		return nil
	case !slices.Contains(seals, tpmSeal):
		return os.RemoveAll(tpmDropIn) // of an earlier choice
	case !exists(tpmCredential):
		encrypted, err := newTPMKey(ctx)
		if err == nil {
			err = private.Replace(tpmCredential, encrypted)
		}
		if err != nil {
			return err
		}
	}
	return writePublic(tpmDropIn, "# Without its TPM, the service does not start. Then delete this file, and unseal with key shares.\n"+
		"[Service]\nLoadCredentialEncrypted=tpm:"+tpmCredential+"\nDeviceAllow=/dev/tpmrm0 rw\n")
}

func (s *setup) testTPM(ctx context.Context) error {
	if err := s.restart(ctx, server.LocalSocket); err != nil {
		return err
	}
	if err := s.awaitServing(ctx); err != nil {
		return fmt.Errorf("%w; %s", err, logHint)
	}
	s.Printf("Restarted the node, and the TPM unsealed it.")
	return nil
}
