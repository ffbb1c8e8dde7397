//go:build linux

package adopt

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/pemtext"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/internal/tree"
)

// An adopted key has certificates in its own file, or in regular files beside it.

const (
	// renewedLifetime is the longest validity that nobody renews by hand.
	renewedLifetime = 100 * 24 * time.Hour
	expiryWarning   = 30 * 24 * time.Hour
)

// pemFile is the private key and the certificates of a file, each as PEM.
type pemFile struct {
	key, chain []byte
	// keyID is empty without a key that can be parsed, and leaf is nil without a certificate.
	keyID string
	leaf  *x509.Certificate
}

func parsePEM(data []byte) (f pemFile) {
	blocks, _ := pemtext.Blocks(data) // any file can be passed
	for _, block := range blocks {
		switch text := pem.EncodeToMemory(block); {
		case pemtext.IsPrivateKey(block) && f.key == nil:
			f.key = text
			parsed, _ := ssh.ParseRawPrivateKey(text) // it also knows PKCS #1 and #8
			if key, ok := parsed.(crypto.Signer); ok {
				f.keyID = keyID(key.Public())
			}
		case block.Type == "CERTIFICATE":
			if f.chain == nil {
				f.leaf, _ = x509.ParseCertificate(block.Bytes)
			}
			f.chain = append(f.chain, text...)
		}
	}
	return f
}

func keyID(public crypto.PublicKey) string {
	der, err := x509.MarshalPKIXPublicKey(public)
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%.16x", sha256.Sum256(der))
}

func (f pemFile) certifies(id string) bool {
	return f.leaf != nil && id != "" && keyID(f.leaf.PublicKey) == id
}

// noteCertificate remembers a file that has certificates, but no key.
func (p *Plan) noteCertificate(name string, data []byte) {
	if f := parsePEM(data); f.leaf != nil && f.key == nil && !inertFile.MatchString(name) {
		p.certificates[name] = f
	}
}

// pairKeys finds the certificates of each key, and skips a key that something else renews, because
// a renewal could not write to it.
func (p *Plan) pairKeys() {
	skipped := map[string]string{}
	for _, c := range p.candidates {
		if c.skip != "" && !c.inert {
			skipped[parsePEM(c.Data).keyID] = c.path
		}
	}
	for _, c := range p.taken() {
		own := parsePEM(c.Data)
		if own.keyID == "" || c.places != nil {
			continue
		}
		isRenewed := own.certifies(own.keyID) && isShortLived(own.leaf)
		for name, f := range p.certificates {
			if f.certifies(own.keyID) {
				c.certificates, isRenewed = union(c.certificates, []string{name}), isRenewed || isShortLived(f.leaf)
			}
		}
		switch {
		case slices.Contains(p.options.Include, c.path) || p.host.journal.file(c.path) != nil:
		case skipped[own.keyID] != "":
			c.skip = "a copy of the key in " + skipped[own.keyID] + ", whose renewal could not write to it; restrict its readers"
		case isRenewed:
			c.skip = "its certificate is short-lived, and a renewal could not write to the key; restrict its readers, or if you renew it by hand, use --include"
		}
	}
}

func isShortLived(c *x509.Certificate) bool {
	return !bytes.Equal(c.RawIssuer, c.RawSubject) && c.NotAfter.Sub(c.NotBefore) <= renewedLifetime
}

// readCertificate follows no link, because root writes to the file.
func readCertificate(name string) (o tree.Original, err error) {
	err = tree.At(name, func(d *tree.Dir, base string) error {
		return d.WithFile(base, func(f *tree.File) error {
			data, err := io.ReadAll(io.LimitReader(f, maxFile))
			if err == nil {
				o, err = f.Original(data)
			}
			return err
		})
	})
	return o, err
}

func (h *Host) savedCertificates() string { return h.own("var/lib/conclave-adopt") + ".certificates" }

func (h *Host) savedCertificate(name, id string) string {
	return filepath.Join(h.savedCertificates(), fmt.Sprintf("%.6x-%s", sha256.Sum256([]byte(name)), id))
}

// installCertificates gives a key that is being published its certificates: those in its value, or
// else those that it had before, as in a rollback. It leaves a certificate of an unknown key alone.
func (h *Host) installCertificates(f *file, data []byte) error {
	if len(f.Certificates) == 0 {
		return nil
	}
	next := parsePEM(data)
	for _, name := range f.Certificates {
		o, err := readCertificate(name)
		installed := parsePEM(o.Data)
		if err != nil || installed.leaf == nil || installed.key != nil {
			continue // status reports it
		}
		saved, isCurrent := h.savedCertificate(name, keyID(installed.leaf.PublicKey)), installed.certifies(next.keyID)
		if !isCurrent && !exists(saved) {
			continue
		}
		if err := cmp.Or(makeDir(h.savedCertificates(), 0o700), h.update(saved, o.Data)); err != nil {
			return err
		}
		chain := next.chain
		if !next.certifies(next.keyID) {
			chain, _ = os.ReadFile(h.savedCertificate(name, next.keyID))
		}
		isNewer := next.leaf != nil && next.leaf.NotAfter.After(installed.leaf.NotAfter)
		if len(chain) == 0 || isCurrent && !isNewer {
			continue
		}
		if err := h.update(h.savedCertificate(name, next.keyID), chain); err != nil {
			return err
		}
		if err := tree.At(name, func(d *tree.Dir, base string) error { return d.Restore(base, "", chain, o.Access) }); err != nil {
			return fmt.Errorf("cannot install the certificate %q: %w", name, err)
		}
	}
	return nil
}

// withCertificate returns the value to store for a new key, or fails if programs would get a key
// that their certificate does not match.
func (h *Host) withCertificate(s *secret, value string) (string, error) {
	next := parsePEM([]byte(value))
	for _, f := range h.journal.Files {
		if len(f.Certificates) == 0 || !slices.Contains(secretsOf(f), s.location) || next.keyID == "" {
			continue
		}
		if next.leaf != nil && !next.certifies(next.keyID) {
			return "", errors.New("the first certificate is not that of the key; give the key, its certificate, and then the chain")
		}
		if next.leaf != nil {
			return string(next.key) + string(next.chain), nil // some programs read only the first block of a key file
		}
		for _, name := range f.Certificates {
			if o, err := readCertificate(name); err == nil && !parsePEM(o.Data).certifies(next.keyID) {
				return "", fmt.Errorf("%s is not the certificate of this key; give the key and its certificate in one file, so that they change together", name)
			}
		}
	}
	return value, nil
}

// reportExpiry names the certificates of an adopted key that do not match it, or expire soon.
func (h *Host) reportExpiry(r *Report, f *file, s *secret, now time.Time) {
	key := parsePEM([]byte(s.value))
	if h.heldBack(f) {
		key = parsePEM(h.applied().Current[f.output()])
	}
	all := map[string]pemFile{}
	if key.leaf != nil && len(f.Certificates) == 0 {
		all[f.Path] = key
	}
	for _, name := range f.Certificates {
		if data, err := os.ReadFile(name); err == nil {
			all[name] = parsePEM(data)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		switch c := all[name]; {
		case c.leaf == nil || key.keyID != "" && !c.certifies(key.keyID):
			r.remains("%s is not the certificate of %s, so the next start can fail. Run `conclave adopt replace %s @FILE` with the key and its certificate.", name, f.Path, advice.Quote(s.name()))
		case c.leaf.NotAfter.Sub(now) < expiryWarning:
			r.remains("The certificate in %s is valid only until %s. Run `conclave adopt replace %s @FILE` with a key and its new certificate.", name, span.Date(c.leaf.NotAfter), advice.Quote(s.name()))
		}
	}
}
