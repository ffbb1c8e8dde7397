package ssh

import (
	"encoding/base64"
	"encoding/pem"
	"iter"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// kindPassword is the kind of a one-time password in the inventory.
const kindPassword = "ssh-otp"

func credentials() *engine.Credentials {
	return &engine.Credentials{
		Kinds: []string{engine.KindSSHCertificate, engine.KindIssuer, kindPassword},
		Scan:  engine.NamesBelow(certPrefix, issuerPrefix), Get: entryOf, OpenStored: keyPairOf, Leased: passwordEntry, Labels: labelsAt,
		Shared: []string{rolePrefix, revokedKeyPrefix},
		Grants: grants, RolePrefix: rolePrefix,
		Describes: func(name string) engine.Permission { return engine.Permission{Verb: engine.Read, Path: name} },
		Act:       revokeEntry,
		Issued:    &engine.Issuance{Valid: validCertificates, Revoke: revokeIssued, Revoked: isRevoked, Unstored: unstoredRoles},
		Authority: authority,
		Drill:     drill,
	}
}

func entryOf(call *engine.Call) (*engine.Entry, error) {
	switch prefix, name, _ := strings.Cut(call.Path, "/"); prefix + "/" {
	case certPrefix:
		e, err := certificateEntry(call.Tx, name)
		if e != nil && !e.Revoked {
			e.RevocationUnknown = call.RevocationHold() != nil
		}
		return e, err
	case issuerPrefix:
		return issuerEntry(call.Tx, name)
	}
	return nil, nil
}

// keyPairOf returns the key of an issuer, or the public key of a stored certificate.
func keyPairOf(call *engine.Call) ([]engine.Held, error) {
	switch prefix, name, _ := strings.Cut(call.Path, "/"); prefix + "/" {
	case certPrefix:
		s, err := loadCertificate(call.Tx, name)
		if s == nil || err != nil {
			return nil, err
		}
		if key, ok := s.cert.Key.(ssh.CryptoPublicKey); ok {
			return []engine.Held{{PublicKey: key.CryptoPublicKey(), Current: true}}, nil
		}
	case issuerPrefix:
		r, ok, err := engine.Load(call.Tx, call.Path, new(peerv1.SSHIssuerRecord))
		if err != nil || !ok {
			return nil, err
		}
		text := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: r.PrivateKey})
		key, err := parsePrivateKey(string(text))
		if err != nil {
			return nil, err
		}
		return []engine.Held{{Data: text, PublicKey: key.Public(), Current: true}}, nil
	}
	return nil, nil
}

func passwordEntry(call *engine.Call) (*engine.Entry, error) {
	name := strings.TrimPrefix(call.Path, credsPrefix)
	r, _, err := roles.Find(call.Tx, name)
	return &engine.Entry{Kind: kindPassword, Inherited: labelsOf(r), Parent: rolePrefix + name}, err
}

// labelsAt gives the paths that issue credentials the labels of their role.
func labelsAt(tx engine.Tx, path string) (engine.Labels, error) {
	if endpoint, name, _ := strings.Cut(path, "/"); endpoint == "sign" || endpoint == "issue" || endpoint+"/" == credsPrefix || endpoint+"/" == rolePrefix {
		r, _, err := roles.Find(tx, name)
		return labelsOf(r), err
	}
	e, err := entryOf(&engine.Call{Path: path, Tx: tx})
	if e == nil {
		return engine.Labels{}, err
	}
	return e.Or(e.Inherited), err
}

func certificateEntry(tx engine.Tx, serial string) (*engine.Entry, error) {
	s, err := loadCertificate(tx, serial)
	if s == nil || err != nil {
		return nil, err
	}
	r, _, err := roles.Find(tx, s.Role)
	starts := time.Unix(int64(s.cert.ValidAfter), 0)
	e := &engine.Entry{
		Kind: engine.KindSSHCertificate, Labels: engine.Labels{Class: conclavev1.Class_CLASS_SSH_KEY}, Inherited: labelsOf(r), SelfRenewing: true,
		Made: starts, Starts: starts, Expires: s.Expires, Identity: []byte(serial), Deleted: s.revoked, Revoked: s.revoked,
		Names: s.Names, Parent: rolePrefix + s.Role, Holder: s.Holder.Name,
		KeyInfo: engine.KeyInfo{Algorithm: algorithmOf(s.cert.Key), Signature: s.cert.Signature.Format, PublicOnly: true},
	}
	if !s.revoked {
		e.Can = engine.Revoke
	}
	return e, err
}

func issuerEntry(tx engine.Tx, id string) (*engine.Entry, error) {
	r, ok, err := engine.Load(tx, issuerPrefix+id, new(peerv1.SSHIssuerRecord))
	if err != nil || !ok {
		return nil, err
	}
	_, i, err := findIssuer(tx, id)
	if err != nil {
		return nil, err
	}
	public, _ := ssh.ParsePublicKey(i.PublicKey) // it was parsed before it was stored
	revoked, err := keyIsRevoked(tx, i.PublicKey)
	return &engine.Entry{
		Kind: engine.KindIssuer, Labels: engine.Labels{Class: conclavev1.Class_CLASS_SSH_KEY}, Made: engine.UnixTime(r.Created), Identity: []byte(id), Deleted: revoked,
		Revoked: revoked, Can: engine.Revoke, KeyInfo: engine.KeyInfo{Algorithm: algorithmOf(public)},
	}, err
}

func algorithmOf(key ssh.PublicKey) string {
	if k, ok := key.(ssh.CryptoPublicKey); ok {
		return engine.AlgorithmOf(k.CryptoPublicKey())
	}
	return engine.AlgorithmOf(nil)
}

func revokeEntry(call *engine.Call, _ engine.Action) error {
	if serial, ok := strings.CutPrefix(call.Path, certPrefix); ok {
		return revokeIssued(call, &engine.Issued{Serial: serial})
	}
	_, i, err := findIssuer(call.Tx, strings.TrimPrefix(call.Path, issuerPrefix))
	if err != nil {
		return err
	}
	return revokeKey(call, i.Id, i.PublicKey)
}

func validCertificates(call *engine.Call) iter.Seq2[*engine.Issued, error] {
	return func(yield func(*engine.Issued, error) bool) {
		c, err := loadCatalog(call.Tx)
		if err != nil {
			yield(nil, err)
			return
		}
		for serial := range unexpired(call, "", "") {
			s, err := loadCertificate(call.Tx, serial)
			if err != nil {
				yield(nil, err)
				return
			}
			i, _ := c.find(s.Issuer) // it may have been deleted
			if s.IssuerName = i.GetName(); !s.revoked && !yield(s.Issued, nil) {
				return
			}
		}
	}
}

// revokeIssued also replays what revokeKey has written to the audit log.
func revokeIssued(call *engine.Call, c *engine.Issued) error {
	if text, isKey := strings.CutPrefix(c.Serial, keyMark); isKey {
		key, _ := base64.StdEncoding.DecodeString(text) // revokeKey rejects a part of a key
		return revokeKey(call, c.Issuer, key)
	}
	serial, err := parseSerial(c.Serial)
	if err != nil {
		return err
	}
	if mayBeHost(call.Tx, serial) {
		c.Caveat = hostWarning
	}
	_, err = revokeSerial(call, serial, c.Expires)
	return err
}

func isRevoked(call *engine.Call, c *engine.Issued) (bool, error) {
	if text, isKey := strings.CutPrefix(c.Serial, keyMark); isKey {
		key, _ := base64.StdEncoding.DecodeString(text) // a part of a key is not listed
		return keyIsRevoked(call.Tx, key)
	}
	serial, err := parseSerial(c.Serial)
	if err != nil {
		return false, err
	}
	if _, revoked, err := call.Tx.Get(revokedPrefix + formatSerial(serial)); err != nil || revoked || c.Issuer == "" {
		return revoked, err
	}
	_, i, err := findIssuer(call.Tx, c.Issuer)
	switch {
	case fault.Is(err, fault.NotFound):
		return false, nil
	case err != nil:
		return false, err
	}
	return keyIsRevoked(call.Tx, i.PublicKey)
}

func unstoredRoles(call *engine.Call) (names []string, longest time.Duration, err error) {
	for path, x := range call.Tx.Scan(unstoredPrefix, "") {
		if x.Expires != 0 && x.Expires <= call.Now.Unix() {
			continue
		}
		record, _, err := call.Tx.Get(path)
		if err != nil {
			return nil, 0, err
		}
		names, longest = append(names, path[len(unstoredPrefix):]), max(longest, longestUnstored(record))
	}
	return names, longest, nil
}
