package transit

import (
	"bytes"
	"cmp"
	"crypto/ecdsa"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"maps"
	"math"
	"math/big"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// backup is Vault's format: this JSON in base64. The policy has the versions from
// min_decryption_version on. The archive has all of them, at their number minus
// archive_min_version. Vault rebuilds the archive for the versions after archive_version, so
// Conclave writes all versions into the policy and no archive.
//
//	{"policy": {"name": "a", "type": 0, "latest_version": 1, "keys": {"1": {"key": "...", "hmac_key": "..."}}, ...},
//	 "archived_keys": {"keys": [{}, {"key": "...", "hmac_key": "..."}]}}
type backup struct {
	Policy  *backupPolicy `json:"policy"`
	Archive *struct {
		Keys []*backupVersion `json:"keys"`
	} `json:"archived_keys"`
}

type backupPolicy struct {
	Name                 string                    `json:"name"`
	Type                 int                       `json:"type"`
	Keys                 map[uint32]*backupVersion `json:"keys"`
	KeySize              uint32                    `json:"key_size,omitempty"`
	Derived              bool                      `json:"derived"`
	KDF                  int                       `json:"kdf"`
	Convergent           bool                      `json:"convergent_encryption"`
	ConvergentVersion    int                       `json:"convergent_version"`
	Exportable           bool                      `json:"exportable"`
	AllowPlaintextBackup bool                      `json:"allow_plaintext_backup"`
	DeletionAllowed      bool                      `json:"deletion_allowed"`
	MinDecryption        uint32                    `json:"min_decryption_version"`
	MinEncryption        uint32                    `json:"min_encryption_version"`
	MinAvailable         uint32                    `json:"min_available_version"`
	Latest               uint32                    `json:"latest_version"`
	ArchiveVersion       uint32                    `json:"archive_version"`
	ArchiveMinVersion    uint32                    `json:"archive_min_version"`
	VersionTemplate      string                    `json:"version_template"`
	AutoRotatePeriod     time.Duration             `json:"auto_rotate_period"`
	Imported             bool                      `json:"Imported"`
	AllowRotation        bool                      `json:"AllowImportedKeyRotation"`
	// SoftDeleted is OpenBao's, and the labels are Conclave's.
	SoftDeleted bool   `json:"soft_deleted,omitempty"`
	Owner       string `json:"owner,omitempty"`
	Environment string `json:"environment,omitempty"`
	Sensitivity string `json:"sensitivity,omitempty"`
}

type backupVersion struct {
	Key               []byte     `json:"key"`
	HMACKey           []byte     `json:"hmac_key"`
	Time              time.Time  `json:"time"`
	CreationTime      int64      `json:"creation_time"`
	X                 *big.Int   `json:"ec_x,omitempty"`
	Y                 *big.Int   `json:"ec_y,omitempty"`
	D                 *big.Int   `json:"ec_d,omitempty"`
	RSAKey            *backupRSA `json:"rsa_key,omitempty"`
	RSAPublicKey      *backupRSA `json:"rsa_public_key,omitempty"`
	PublicKey         string     `json:"public_key,omitempty"`
	ConvergentVersion int        `json:"convergent_version,omitempty"`
	Certificates      [][]byte   `json:"certificate_chain,omitempty"`
}

type backupRSA struct {
	N      *big.Int
	E      int
	D      *big.Int   `json:",omitempty"`
	Primes []*big.Int `json:",omitempty"`
}

const (
	kdfHKDF = 1
	// convergentVersion is the only construction of Vault's three that is safe.
	convergentVersion = 3
	// maxDigits bounds the numbers in a backup, whose parsing takes quadratic time. RSA-4096 has
	// 1,234.
	maxDigits = 1300
)

var errBackup = invalid("the backup is invalid: it must be the base64 string that reading backup/NAME returns")

func (k *key) backupPolicy() *backupPolicy {
	p := &backupPolicy{
		Name: k.Name, Type: k.kind.number, Keys: map[uint32]*backupVersion{}, KeySize: k.KeySize, Derived: k.Derived, Convergent: k.Convergent,
		Exportable: k.Exportable, AllowPlaintextBackup: k.AllowPlaintextBackup, DeletionAllowed: k.DeletionAllowed,
		MinDecryption: k.MinDecryption, MinEncryption: k.MinEncryption, MinAvailable: k.MinAvailable, Latest: k.Newest,
		ArchiveVersion: max(k.MinAvailable, 1) - 1, ArchiveMinVersion: k.MinAvailable,
		AutoRotatePeriod: time.Duration(k.AutoRotatePeriod) * time.Second, Imported: k.Imported, AllowRotation: k.AllowRotation,
		Owner: k.Owner, Environment: k.Environment, Sensitivity: k.Sensitivity,
	}
	if k.Derived {
		p.KDF = kdfHKDF
	}
	if k.Convergent {
		p.ConvergentVersion = -1 // each version has its own
	}
	return p
}

func (k *key) backupVersion(r *peerv1.TransitVersionRecord) (*backupVersion, error) {
	m, err := k.kind.parse(r)
	if err != nil {
		return nil, corrupt(errMaterial)
	}
	created := time.Unix(0, r.Created).UTC()
	v := &backupVersion{Key: r.Key, HMACKey: m.hmacKey, Time: created, CreationTime: created.Unix(), Certificates: r.Certificates}
	if k.Convergent {
		v.ConvergentVersion = convergentVersion
	}
	switch public := m.public.(type) {
	case nil:
	case *rsa.PublicKey:
		v.Key, v.RSAPublicKey = nil, &backupRSA{N: public.N, E: public.E}
		if private, ok := m.private.(*rsa.PrivateKey); ok {
			v.RSAKey = &backupRSA{private.N, private.E, private.D, private.Primes}
		}
	case *ecdsa.PublicKey:
		point, _ := public.Bytes() // it was parsed, so it is valid
		n := scalarSize(public)
		v.Key, v.X, v.Y, v.PublicKey = nil, new(big.Int).SetBytes(point[1:1+n]), new(big.Int).SetBytes(point[1+n:]), k.kind.showPublic(r.PublicKey)
		if private, ok := m.private.(*ecdsa.PrivateKey); ok {
			scalar, _ := private.Bytes()
			v.D = new(big.Int).SetBytes(scalar)
		}
	default:
		v.PublicKey = k.kind.showPublic(r.PublicKey)
	}
	return v, nil
}

// parseBackup returns the settings and all versions of a backup.
func parseBackup(text string) (*backupPolicy, error) {
	data, err := base64.StdEncoding.DecodeString(strings.TrimSpace(strings.TrimPrefix(text, "\ufeff")))
	var b backup
	if err != nil || hasLongNumber(data) || bytes.Count(data, []byte("{")) > 16*maxExported || json.Unmarshal(data, &b) != nil || b.Policy == nil {
		return nil, errBackup
	}
	p, all := b.Policy, map[uint32]*backupVersion{}
	if b.Archive != nil {
		for i, v := range b.Archive.Keys {
			if v != nil && (len(v.Key) > 0 || v.PublicKey != "" || v.RSAKey != nil || v.RSAPublicKey != nil) {
				all[p.ArchiveMinVersion+uint32(i)] = v
			}
		}
	}
	maps.Copy(all, p.Keys) // these are newer, such as with a certificate
	maps.DeleteFunc(all, func(number uint32, _ *backupVersion) bool { return number < max(p.MinAvailable, 1) })
	p.Keys = all
	switch {
	case p.Latest > math.MaxInt32 || all[p.Latest] == nil || p.AutoRotatePeriod < 0:
		return nil, errBackup
	case len(all) > maxExported:
		return nil, invalid("the backup has more than %d versions; trim the key first", maxExported)
	case p.Derived && p.KDF != kdfHKDF:
		return nil, invalid("the key derives with the counter mode of Vault before 0.6.2, which is not supported; re-encrypt its data with a new key")
	case p.VersionTemplate != "" && p.VersionTemplate != "vault:v{{version}}:":
		return nil, invalid("the key has its own version_template, which is not supported")
	}
	for number, v := range all {
		if v == nil || number > p.Latest {
			return nil, errBackup
		}
		if p.Convergent && cmp.Or(v.ConvergentVersion, p.ConvergentVersion) != convergentVersion {
			return nil, invalid("version %d uses an unsafe convergent encryption of Vault before 0.10.2; rotate the key there, rewrap its data and trim it", number)
		}
	}
	return p, nil
}

func hasLongNumber(data []byte) bool {
	digits := 0
	for _, b := range data {
		if digits++; b < '0' || b > '9' {
			digits = 0
		} else if digits > maxDigits {
			return true
		}
	}
	return false
}

// restoredVersion checks a version of a backup, and converts it.
func (t *keyType) restoredVersion(call *engine.Call, v *backupVersion) (*peerv1.TransitVersionRecord, error) {
	key, public, err := t.restoredKey(v)
	if err != nil || len(v.HMACKey) > maxHMACKey || len(v.Certificates) > maxCertificates {
		return nil, errMaterial
	}
	r, err := t.newVersion(call, key, public)
	if err != nil {
		return nil, err
	}
	if t.family != familyHMAC {
		r.HmacKey = v.HMACKey
	}
	created := v.Time
	if created.IsZero() {
		created = time.Unix(v.CreationTime, 0)
	}
	if created.Unix() > 0 && created.Before(call.Now) {
		r.Created = created.UnixNano()
	}
	r.Certificates = v.Certificates
	return r, nil
}

func (t *keyType) restoredKey(v *backupVersion) (key, public []byte, err error) {
	switch {
	case t.family == familyRSA && v.RSAKey != nil:
		k := v.RSAKey
		if k.N == nil || k.D == nil || len(k.Primes) != 2 || k.Primes[0] == nil || k.Primes[1] == nil {
			return nil, nil, errMaterial
		}
		private := &rsa.PrivateKey{PublicKey: rsa.PublicKey{N: k.N, E: k.E}, D: k.D, Primes: k.Primes}
		private.Precompute()
		key, err = x509.MarshalPKCS8PrivateKey(private) // which validates it
	case t.family == familyRSA && v.RSAPublicKey != nil && v.RSAPublicKey.N != nil:
		public, err = x509.MarshalPKIXPublicKey(&rsa.PublicKey{N: v.RSAPublicKey.N, E: v.RSAPublicKey.E})
	case t.family == familyECDSA && v.D != nil:
		size := (t.curve.Params().BitSize + 7) / 8
		if v.D.Sign() <= 0 || v.D.BitLen() > 8*size {
			return nil, nil, errMaterial
		}
		private, err := ecdsa.ParseRawPrivateKey(t.curve, v.D.FillBytes(make([]byte, size)))
		if err != nil {
			return nil, nil, err
		}
		key, err = x509.MarshalPKCS8PrivateKey(private)
		return key, nil, err
	case len(v.Key) == 0:
		public = t.publicFrom(v.PublicKey)
	default:
		key = v.Key
	}
	return key, public, err
}
