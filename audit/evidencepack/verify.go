package evidencepack

import (
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// MaxSize is the size limit of a pack's ZIP file.
	MaxSize     = 64 << 20
	maxManifest = 1 << 20
)

// Keys are a cluster's public keys. They come from the caller, never from a pack.
type Keys []audit.PublicKey

// ReadKeys reads the output of 'conclave audit key'.
func ReadKeys(text []byte) (Keys, error) { return audit.ParseKeys(text) }

// Verified is a pack whose signatures and files are intact.
type Verified struct {
	Manifest
	ManifestSHA256 string `json:"manifest_sha256"`
	Key            string `json:"key"`
	// KeyRetired is when the cluster replaced the key, if it has.
	KeyRetired time.Time `json:"key_retired,omitzero"`
	// SignOff is set by AddSignOff.
	SignOff *SignOff `json:"sign_off,omitempty"`
}

func invalid(format string, args ...any) error { return fault.New(fault.Invalid, format, args...) }

// VerifyArchive verifies every byte of a pack's ZIP file. It parses nothing before a signature has
// shown that the cluster wrote the file.
func (keys Keys) VerifyArchive(archive []byte) (*Verified, error) {
	end := max(len(archive)-trailerSize, 0)
	body, trailer := archive[:end], string(archive[end:])
	signature, _ := hex.DecodeString(trailer)
	if !bytes.HasSuffix(body, []byte(commentPrefix)) || hex.EncodeToString(signature) != trailer {
		return nil, invalid("not an evidence pack, or one that was truncated, changed or zipped again; to verify its files, extract it and name the directory")
	}
	document := containerDocument(body)
	if !slices.ContainsFunc(keys, func(k audit.PublicKey) bool { return k.SignedWithEd25519(document, signature) }) {
		return nil, invalid("the pack was changed after it was signed, or none of the keys signed it; to find the cause, extract it and verify the directory")
	}
	files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		return nil, invalid("cannot read the pack: %v", err)
	}
	return keys.VerifyFiles(files)
}

// VerifyFiles verifies an extracted pack. No file may be changed, missing or added.
func (keys Keys) VerifyFiles(files fs.FS) (*Verified, error) {
	v, err := keys.verifyManifest(files)
	if err != nil {
		return nil, err
	}
	listed := map[string]bool{manifestFile: true, signatureFile: true}
	for _, f := range v.Files {
		listed[f.Name] = true
		hash := sha256.New()
		if err := copyFile(hash, files, f.Name, 100*MaxSize); err != nil {
			return nil, err
		}
		if hex.EncodeToString(hash.Sum(nil)) != f.SHA256 {
			return nil, invalid("%s was changed after the pack was signed", f.Name)
		}
	}
	err = fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && !listed[name] {
			return invalid("%q is not part of the pack; remove it, or verify the ZIP file", name)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return v, nil
}

func (keys Keys) verifyManifest(files fs.FS) (*Verified, error) {
	var manifest, text bytes.Buffer
	if err := copyFile(&manifest, files, manifestFile, maxManifest); err != nil {
		return nil, err
	}
	if err := copyFile(&text, files, signatureFile, maxManifest); err != nil {
		return nil, err
	}
	signature := new(audit.DocumentSignature)
	if json.Unmarshal(text.Bytes(), signature) != nil || !bytes.Equal(canonical(signature), text.Bytes()) {
		return nil, invalid("%s was changed after the pack was signed", signatureFile)
	}
	key, err := keys.signerOf(manifestFile, manifest.Bytes(), signature)
	if err != nil {
		return nil, err
	}
	v := &Verified{ManifestSHA256: Digest(manifest.Bytes()), Key: key.ID(), KeyRetired: key.Retired}
	if json.Unmarshal(manifest.Bytes(), &v.Manifest) != nil || v.Format != packFormat {
		return nil, invalid("the pack is from a newer version of Conclave; upgrade this command")
	}
	if v.Cluster != key.Cluster {
		return nil, invalid("the pack describes the cluster %q, but a key of the cluster %q signed it", v.Cluster, key.Cluster)
	}
	return v, nil
}

func (keys Keys) signerOf(what string, document []byte, s *audit.DocumentSignature) (*audit.PublicKey, error) {
	i := slices.IndexFunc(keys, func(k audit.PublicKey) bool { return k.ID() == s.Key })
	switch {
	case i < 0:
		return nil, invalid("%s is signed by the key %.40q, which is not in the key file; export the cluster's current keys with 'conclave audit key'", what, s.Key)
	case !keys[i].SignedDocument(document, s):
		return nil, invalid("%s does not match its signature", what)
	}
	return &keys[i], nil
}

// copyFile opens only regular files, because a pipe or device could block.
func copyFile(to io.Writer, files fs.FS, name string, limit int64) error {
	info, err := fs.Stat(files, name)
	if err != nil {
		return invalid("the pack is incomplete: %v", err)
	}
	if !info.Mode().IsRegular() || info.Size() > limit {
		return invalid("%s was replaced after the pack was signed", name)
	}
	f, err := files.Open(name)
	if err != nil {
		return invalid("cannot read the pack: %v", err)
	}
	defer f.Close()
	_, err = io.Copy(to, io.LimitReader(f, limit))
	return err
}
