package class

import (
	"bytes"
	"crypto"
	"encoding/pem"
	"strings"

	"github.com/conclave-secrets/conclave/internal/pemtext"
)

const (
	// maxKey is the size of the largest private key that is parsed. It has room for RSA of 16,384
	// bits; parsing grows with the cube.
	maxKey = 10 << 10
	// maxCertificates is the length of the longest chain or bundle.
	maxCertificates = 256
)

// blocks returns the PEM blocks of data that hold keys or certificates, or false when a block is
// damaged. It is as strict as the programs that get the value, unlike pemtext.Blocks.
func blocks(data []byte) ([]*pem.Block, bool) {
	begun := bytes.Count(data, []byte("-----BEGIN "))
	var found []*pem.Block
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		begun--
		if !strings.HasSuffix(block.Type, " PARAMETERS") {
			found = append(found, block)
		}
	}
	return found, begun == 0
}

// privateKey parses a private key in any of the common formats.
func privateKey(b *pem.Block) (crypto.Signer, bool) {
	if len(b.Bytes) > maxKey {
		return nil, false
	}
	key, err := pemtext.PrivateKey(b)
	return key, err == nil
}
