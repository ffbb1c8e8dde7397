package collect

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
)

var cryptographyItem = definition{evidencepack.CryptographyItem, "Cryptographic inventory", (*item).cryptography, []criterion{
	{
		text:  "No stored key, issuer or valid certificate is weaker than the framework requires, or exportable if it forbids that, and no issuer is expired or compromised.",
		check: (*item).checkKeys, metIfNone: true,
	},
	{
		text:  "The cluster's own keys are as strong as the framework requires.",
		check: (*item).checkClusterKeys,
	},
}}

const (
	inKeyring = "encrypted by the keyring"
	// clusterKind is the kind of the cluster's own keys.
	clusterKind = "cluster"
)

func (it *item) checkKeys() int {
	t := it.table("keys", "Keys and certificates", "namespace", "path", "kind", "algorithm", "size", "strength", "quantum_vulnerable",
		"age_in_days", "expires", "storage", "exportable", "owner", "created", "subject", "signature")
	t.Unprinted = 4
	keys, opaque, examined := it.clusterKeys(), 0, 0
	for _, namespace := range it.namespaces() {
		for c := range it.credentials(namespace) {
			switch {
			case c.KeyInfo.Algorithm == "":
				if slices.Contains([]string{"tls-cert", "ssh-key", "encryption-key"}, c.Values()[0]) {
					opaque++
				}
			case !isIssued(c.Kind) || c.Expires.After(it.Now):
				k := keyOf(namespace, c)
				keys = append(keys, k)
				it.checkKey(k, c)
				examined++
			}
		}
	}
	for _, k := range keys {
		a := k.Algorithm
		t.Add(k.Namespace, k.Path, k.Kind, a.Name, bits(a.Bits), bits(a.Strength), a.QuantumVulnerable(), it.ageInDays(k.Created),
			evidencepack.Stamp(k.Expires), k.Storage, yesNo(k.Exportable), k.Owner, evidencepack.Stamp(k.Created), k.Subject, k.Signature)
	}
	it.pack.Keys = keys
	if opaque > 0 {
		it.notCovered("The keys or certificates in " + count(opaque, "KV secret") + ", because evidence never parses a stored value.")
	}
	return examined
}

// checkClusterKeys leaves out seals, whose algorithms are inside a KMS or HSM.
func (it *item) checkClusterKeys() (examined int) {
	for _, k := range it.clusterKeys() {
		a := k.Algorithm
		if a.Strength == 0 {
			continue
		}
		if examined++; a.Strength < int(it.want.MinSecurityBits) {
			it.Violations = append(it.Violations, evidencepack.Violation{Object: k.Path, Problem: it.tooWeak(a), Fix: "None: the algorithm is fixed."})
		}
	}
	return examined
}

func (it *item) tooWeak(a evidencepack.Algorithm) string {
	return fmt.Sprintf("%s has a strength of %d bits, and %d are required.", a.Name, a.Strength, it.want.MinSecurityBits)
}

func (it *item) cryptography() {
	it.listKeyUsers(it.pack.Keys)
	it.notCovered("Earlier versions of a key, PKI keys without an issuer, certificates that are not stored, and the keys of TOTP, auth methods and identity tokens.",
		"The algorithms inside a KMS or HSM, the certificates of nodes and clients, and the cipher suites that connections negotiate.")
}

func bits(n int) string {
	if n == 0 {
		return ""
	}
	return strconv.Itoa(n)
}

func keyOf(namespace string, c *inventory.Item) evidencepack.Key {
	info := c.KeyInfo
	k := evidencepack.Key{
		Namespace: namespace, Path: c.Path, Kind: c.Kind, Owner: c.Owner, Algorithm: evidencepack.AlgorithmNamed(info.Algorithm),
		Subject: list(c.Names), Signature: info.Signature, Created: c.Made, Expires: c.Expires,
		Storage: inKeyring, PublicOnly: info.PublicOnly, Exportable: info.Exportable, Compromised: c.Compromised != nil,
	}
	if info.PublicOnly {
		k.Storage = "public part only"
	} else if info.Imported {
		k.Storage = "imported, " + inKeyring
	}
	return k
}

func (it *item) checkKey(k evidencepack.Key, c *inventory.Item) {
	problem := ""
	switch a := k.Algorithm; {
	case a.Strength == 0:
		it.gap(k.Namespace, "The algorithm of %s is unknown.", k.Path)
	case a.Strength < int(it.want.MinSecurityBits):
		problem = it.tooWeak(a)
	case strings.Contains(k.Signature, "SHA1"), strings.Contains(k.Signature, "MD5"), k.Signature == "ssh-rsa":
		problem = "It is signed with " + k.Signature + ", whose hash function is broken."
	case k.Exportable && it.want.RejectExportableKeys:
		problem = "It can be exported in plaintext, which cannot be turned off."
	case k.Kind == engine.KindIssuer && !k.Expires.IsZero() && !k.Expires.After(it.Now):
		problem = "The issuer expired on " + date(k.Expires) + "."
	case k.Kind != engine.KindTransitKey && k.Compromised: // the item rotation has the transit keys
		problem = "It was declared compromised."
	}
	if problem == "" {
		return
	}
	switch at := strings.TrimSuffix(c.Path, c.Name); {
	case isIssued(k.Kind):
		it.violation(k.Namespace, k.Path, problem, "write "+advice.Quote(at+"revoke")+" serial_number="+advice.Quote(path.Base(c.Name)))
	case k.Kind == engine.KindIssuer:
		it.violation(k.Namespace, k.Path, problem+" Move its roles to a new issuer, then delete it.", "delete "+advice.Quote(k.Path))
	default:
		it.violation(k.Namespace, k.Path, problem+" Move its data to a new key, then delete it.", "write "+advice.Quote(at+"keys/NEW")+" type=TYPE")
	}
}

// keyTerm is the response of sys/key-status.
type keyTerm struct {
	Term      uint32    `json:"term"`
	Installed time.Time `json:"install_time"`
}

func (it *item) keyTerm() (term keyTerm, known bool) {
	const at = "sys/key-status"
	status := read[*conclavev1.Json](it, "", at, nil)
	if status == nil {
		return term, false
	}
	text, err := engine.Encode(status)
	err = cmp.Or(err, json.Unmarshal(text, &term))
	return term, !it.failed("", at, err)
}

// clusterKeys are the keys that the cluster itself depends on. Their algorithms are fixed.
func (it *item) clusterKeys() (keys []evidencepack.Key) {
	add := func(name, algorithm, storage string, created, expires time.Time) {
		keys = append(keys, evidencepack.Key{
			Path: name, Kind: clusterKind, Algorithm: evidencepack.AlgorithmNamed(algorithm), Storage: storage, Created: created, Expires: expires,
		})
	}
	var none time.Time
	if p, known := it.shares(); known {
		add("root key", "xaes256-gcm", fmt.Sprintf("in memory; %d of %d key shares", p.Threshold, p.Shares), none, none)
	}
	if term, known := it.keyTerm(); known {
		add(fmt.Sprintf("keyring, term %d", term.Term), "xaes256-gcm", "encrypted by the root key", term.Installed, none)
	}
	for _, s := range it.seals() {
		add("seal "+s.Name, "", "outside, "+s.Type+" "+s.Key, timeOf(s.Added), none)
	}
	if trusted, _, err := authority.Of(it.Host.State()); !it.failed("", "the cluster CA", err) {
		c := trusted.Current
		add("cluster CA", engine.AlgorithmOf(c.PublicKey), inKeyring, ca.Made(c), c.NotAfter)
	}
	add("audit signing key, classical", "ed25519", inKeyring, none, none)
	add("audit signing key, post-quantum", "mldsa-65", inKeyring, none, none)
	return keys
}
