package evidencepack

import (
	"strconv"
	"strings"
)

// Algorithm is what is known of a type of key.
type Algorithm struct {
	Name string
	// Primitive is the term of CycloneDX, such as "ae" or "signature".
	Primitive string
	// Bits is the key size, or 0 if a parameter set stands for it. Strength is the classical
	// security strength in bits (NIST SP 800-57), or 0 for an unknown algorithm.
	Bits, Strength int
	// QuantumLevel is NIST's post-quantum security category. 0 means that a large quantum computer
	// breaks the algorithm.
	QuantumLevel int
}

var algorithms = map[string]Algorithm{
	"aes128-gcm96":       {"AES-128-GCM", "ae", 128, 128, 1},
	"aes256-gcm96":       {"AES-256-GCM", "ae", 256, 256, 5},
	"xaes256-gcm":        {"XAES-256-GCM", "ae", 256, 256, 5},
	"chacha20-poly1305":  {"ChaCha20-Poly1305", "ae", 256, 256, 5},
	"xchacha20-poly1305": {"XChaCha20-Poly1305", "ae", 256, 256, 5},
	"ed25519":            {"Ed25519", "signature", 256, 128, 0},
	"ecdsa-p224":         {"ECDSA-P-224", "signature", 224, 112, 0},
	"ecdsa-p256":         {"ECDSA-P-256", "signature", 256, 128, 0},
	"ecdsa-p384":         {"ECDSA-P-384", "signature", 384, 192, 0},
	"ecdsa-p521":         {"ECDSA-P-521", "signature", 521, 256, 0},
	"mldsa-44":           {"ML-DSA-44", "signature", 0, 128, 2},
	"mldsa-65":           {"ML-DSA-65", "signature", 0, 192, 3},
	"mldsa-87":           {"ML-DSA-87", "signature", 0, 256, 5},
	"mlkem768-x25519":    {"ML-KEM-768-X25519", "kem", 0, 192, 3},
}

// AlgorithmNamed describes a value of engine.KeyInfo.Algorithm.
func AlgorithmNamed(name string) Algorithm {
	if a, ok := algorithms[name]; ok {
		return a
	}
	family, size, _ := strings.Cut(name, "-")
	switch bits, _ := strconv.Atoi(size); family {
	case "rsa":
		return Algorithm{"RSA-" + size, "pke", bits, rsaStrength(bits), 0}
	case "hmac":
		return Algorithm{"HMAC", "mac", bits, 256, 5}
	}
	return Algorithm{Name: "unknown", Primitive: "unknown"}
}

func rsaStrength(bits int) int {
	switch {
	case bits >= 15360:
		return 256
	case bits >= 7680:
		return 192
	case bits >= 3072:
		return 128
	case bits >= 2048:
		return 112
	}
	return 80
}

// QuantumVulnerable is "yes", "no" or "unknown".
func (a Algorithm) QuantumVulnerable() string {
	switch {
	case a.Strength == 0:
		return "unknown"
	case a.QuantumLevel == 0:
		return "yes"
	}
	return "no"
}
