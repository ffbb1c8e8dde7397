package transit

import (
	"cmp"
	"context"
	"crypto"
	"encoding/base64"
	"encoding/hex"
	"strconv"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

const maxRandom = 128 << 10

func format(name string, data []byte) (string, error) {
	switch name {
	case "hex":
		return hex.EncodeToString(data), nil
	case "base64":
		return base64.StdEncoding.EncodeToString(data), nil
	}
	return "", invalid("format must be hex or base64")
}

func hashData(_ context.Context, call *engine.Call, in *conclavev1.TransitHashRequest) (*conclavev1.TransitHash, error) {
	hash, err := hashNamed(algorithm(call, in.Algorithm))
	switch {
	case err != nil || hash == crypto.SHA1:
		return nil, invalid("unsupported algorithm; valid values: sha2-224, sha2-256, sha2-384, sha2-512, sha3-224, sha3-256, sha3-384, sha3-512")
	case in.Input == nil:
		return nil, errNoInput
	}
	h := hash.New()
	h.Write(in.Input)
	sum, err := format(cmp.Or(in.Format, "hex"), h.Sum(nil))
	return &conclavev1.TransitHash{Sum: sum}, err
}

func randomBytes(_ context.Context, call *engine.Call, in *conclavev1.TransitRandomRequest) (*conclavev1.TransitRandom, error) {
	source, count := optionalParam(call, "source"), optionalParam(call, "urlbytes")
	if count == "" && source != "" && source[0] >= '0' && source[0] <= '9' {
		source, count = "", source
	}
	n := uint64(or(in.Bytes, 32))
	if count != "" {
		n, _ = strconv.ParseUint(count, 10, 32) // 0 or the maximum after an error
	}
	switch {
	case source != "" && source != "platform" && source != "all":
		return nil, invalid("the source must be platform or all; both are the operating system's generator")
	case n < 1 || n > maxRandom:
		return nil, invalid("the number of bytes must be between 1 and %d", maxRandom)
	}
	text, err := format(cmp.Or(in.Format, "base64"), call.RandomBytes(int(n)))
	return &conclavev1.TransitRandom{RandomBytes: text}, err
}
