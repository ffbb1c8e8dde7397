package sys

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha3"
	"crypto/sha512"
	"encoding/base64"
	"encoding/hex"
	"hash"
	"strconv"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const maxRandom = 128 << 10

// hashes are the algorithms of tools/hash.
var hashes = map[string]func() hash.Hash{
	"sha2-224": sha256.New224, "sha2-256": sha256.New, "sha2-384": sha512.New384, "sha2-512": sha512.New,
	"sha3-224": func() hash.Hash { return sha3.New224() }, "sha3-256": func() hash.Hash { return sha3.New256() },
	"sha3-384": func() hash.Hash { return sha3.New384() }, "sha3-512": func() hash.Hash { return sha3.New512() },
}

func (s *Store) toolRoutes() []engine.Route {
	return []engine.Route{
		engine.Handle(engine.Write, "tools/random/*", "generate random bytes, at tools/random/SOURCE/BYTES", makeRandom).Returns(randomSchema).AsReadOnly(),
		engine.Handle(engine.Write, "tools/hash/*", "hash the input, at tools/hash/ALGORITHM", makeHash).Returns(hashSchema).AsReadOnly(),
	}
}

func makeRandom(_ context.Context, call *engine.Call, in *conclavev1.RandomRequest) (*conclavev1.Json, error) {
	n, source := uint64(in.Bytes), in.Source
	for part := range strings.SplitSeq(call.Path, "/") {
		if given, err := strconv.ParseUint(part, 10, 32); err == nil {
			n = given
		} else if part != "" {
			source = part
		}
	}
	switch source {
	case "", "platform", "seal", "all":
	default:
		return nil, fault.New(fault.Invalid, "the source must be platform, seal or all")
	}
	in.Source = source // for the audit record, which must not get an arbitrary part of the path
	if n == 0 {
		n = 32
	}
	if n > maxRandom {
		return nil, fault.New(fault.Invalid, "at most %d bytes can be generated per request", maxRandom)
	}
	b := make([]byte, n)
	_, _ = rand.Read(b)
	text, err := written(b, in.Format, "base64")
	if err != nil {
		return nil, err
	}
	return engine.JSON(map[string]string{"random_bytes": text})
}

func makeHash(_ context.Context, call *engine.Call, in *conclavev1.HashRequest) (*conclavev1.Json, error) {
	algorithm := in.Algorithm
	if call.Path != "" {
		algorithm = call.Path
	}
	if algorithm == "" {
		algorithm = "sha2-256"
	}
	b, err := base64.StdEncoding.DecodeString(in.Input)
	if err != nil {
		return nil, fault.New(fault.Invalid, "unable to decode input as base64")
	}
	use := hashes[algorithm]
	if use == nil {
		return nil, fault.New(fault.Invalid, "unsupported algorithm; valid algorithms: sha2-224, sha2-256, sha2-384, sha2-512 and their sha3 equivalents")
	}
	h := use()
	_, _ = h.Write(b)
	text, err := written(h.Sum(nil), in.Format, "hex")
	if err != nil {
		return nil, err
	}
	return engine.JSON(map[string]string{"sum": text})
}

// written is bytes as text, in the usual format unless another is asked for.
func written(b []byte, format, usual string) (string, error) {
	if format == "" {
		format = usual
	}
	switch format {
	case "hex":
		return hex.EncodeToString(b), nil
	case "base64":
		return base64.StdEncoding.EncodeToString(b), nil
	}
	return "", fault.New(fault.Invalid, "the format must be hex or base64")
}
