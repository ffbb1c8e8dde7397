package transit

import (
	"context"
	"encoding/base64"
	"net/http"
	"strconv"
	"strings"
	"unsafe"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	maxItems = 10_000
	// maxSlowItems applies to public-key operations, during which the node cannot be sealed.
	maxSlowItems = 1000
	// maxPlaintext is for all items together. Their ciphertexts then fit into a request.
	maxPlaintext = 3 << 20
	maxReference = 256
)

type (
	item   = conclavev1.TransitItem
	result = conclavev1.TransitResult
)

// job is one request with one key.
type job struct {
	call *engine.Call
	key  *key
	// id is the key's fullID.
	id string
	// number and material are those of the version that was used last.
	number   uint32
	material *material
	// failure is the HTTP status of a batch with failed items, and partial that of one which also
	// has successful items. 0 means 200.
	failure, partial uint32
}

// begin starts a job with the key in the path. Can says whether its type has the operation.
func begin(call *engine.Call, operation string, can func(*keyType) bool) (*job, error) {
	k, err := usableKey(call, call.Param("name"))
	if err != nil {
		return nil, err
	}
	return newJob(call, k, operation, can)
}

func newJob(call *engine.Call, k *key, operation string, can func(*keyType) bool) (*job, error) {
	if can != nil && !can(k.kind) {
		return nil, invalid("key type %s does not support %s", k.kind.name, operation)
	}
	return &job{call: call, key: k, id: k.fullID()}, nil
}

func (j *job) version(number uint32) (*material, error) {
	if number != j.number {
		m, err := j.key.material(j.call, number)
		if err != nil {
			return nil, err
		}
		j.number, j.material = number, m
	}
	return j.material, nil
}

// writing returns the version that encrypts or signs.
func (j *job) writing(requested uint32) (uint32, *material, error) {
	number, err := j.key.forWriting(requested)
	if err != nil {
		return 0, nil, err
	}
	m, err := j.version(number)
	return number, m, err
}

// reading decodes a ciphertext, signature or HMAC, and returns the version that it names.
func (j *job) reading(what, text string, encoding *base64.Encoding) (uint32, *material, []byte, error) {
	number, data, err := parseVersioned(what, text, encoding)
	if err == nil {
		err = j.key.checkForReading(number)
	}
	if err != nil {
		return 0, nil, nil, err
	}
	m, err := j.version(number)
	return number, m, data, err
}

func (j *job) count(version uint32, operation string) { j.call.Count(j.id, version, operation, 1) }

// context returns the context for key derivation, nil if the key is not derived.
func (j *job) context(in *item) ([]byte, error) {
	switch {
	case !j.key.Derived:
		return nil, nil
	case len(in.Context) == 0:
		return nil, invalid("missing 'context' for key derivation: the key is derived, so each request needs a context")
	}
	return in.Context, nil
}

// failAs sets the statuses of a batch with failed items, as Vault does for encrypt and decrypt.
func (j *job) failAs(partial uint32) error {
	if partial != 0 && (partial < 200 || partial > 599 || partial == http.StatusNoContent || partial/100 == 3) {
		return invalid("partial_failure_response_code must be an HTTP status that has a body, such as 200, 207 or 400")
	}
	if j.failure, j.partial = http.StatusBadRequest, partial; partial == 0 {
		j.partial = j.failure
	}
	return nil
}

// run processes the batch, or else the single input.
func (j *job) run(ctx context.Context, single *item, batch []*item, do func(*item, *result) error) (*conclavev1.TransitResponse, error) {
	defer j.audit()
	if len(batch) == 0 {
		out := new(result)
		if err := do(single, out); err != nil {
			return nil, err
		}
		return &conclavev1.TransitResponse{Result: out}, nil
	}
	if len(single.Context)+len(single.AssociatedData)+len(single.SignatureContext) > 0 {
		j.call.Warn("A batch ignores context, associated_data and signature_context outside of batch_input; set them in each item")
	}
	out, results, failed := &conclavev1.TransitResponse{BatchResults: make([]*result, len(batch))}, make([]result, len(batch)), 0
	for i, in := range batch {
		if err := ctx.Err(); err != nil {
			return nil, fault.From(err)
		}
		r := &results[i]
		err := checkItem(in)
		if out.BatchResults[i] = r; err == nil {
			r.Reference, err = in.Reference, do(in, r)
		} else if len(in.GetReference()) <= maxReference {
			r.Reference = in.GetReference()
		}
		if err != nil && !fault.Is(err, fault.Invalid) {
			return nil, err
		}
		if err != nil {
			r.Error = fault.From(err).Msg
			failed++
		}
	}
	j.call.Audit("items", strconv.Itoa(len(batch)))
	if failed > 0 {
		j.call.Audit("failed_items", strconv.Itoa(failed))
		if out.HttpStatus = j.partial; failed == len(batch) {
			out.HttpStatus = j.failure
		}
	}
	return out, nil
}

func checkItem(in *item) error {
	switch {
	case in == nil:
		return invalid("the item is empty")
	case in.Malformed != "":
		return invalid("%.512s", in.Malformed)
	case len(in.Reference) > maxReference:
		return invalid("a reference must have at most %d bytes", maxReference)
	}
	return nil
}

// checkSize rejects a request that is too large, before any work is done.
func (j *job) checkSize(single *item, batch []*item, publicKey bool) error {
	size := len(single.Plaintext)
	for _, in := range batch {
		size += len(in.GetPlaintext())
	}
	switch {
	case len(batch) > maxItems:
		return errTooManyItems
	case len(batch) > maxSlowItems && publicKey:
		return invalid("a batch for a key of the type %s can have at most %d items", j.key.kind.name, maxSlowItems)
	case size > maxPlaintext:
		return invalid("a request can encrypt at most 3 MiB; use 'conclave transit encrypt' or a data key for more")
	}
	return nil
}

var errTooManyItems = invalid("a batch can have at most %d items", maxItems)

// audit records the versions that the request has used, such as "decrypt:1,encrypt:2".
func (j *job) audit() {
	var text []byte
	for _, u := range j.call.Uses {
		text = strconv.AppendUint(append(append(append(text, ','), u.Operation...), ':'), uint64(u.Version), 10)
	}
	if text != nil {
		j.call.Audit("key_versions", string(text[1:]))
	}
}

func batchSize(in proto.Message) int {
	if batch, ok := in.(interface{ GetBatchInput() []*item }); ok {
		return min(len(batch.GetBatchInput()), maxItems)
	}
	return 1
}

func httpStatus(response proto.Message) int {
	if out, _ := response.(*conclavev1.TransitResponse); out.GetHttpStatus() != 0 {
		return int(out.HttpStatus)
	}
	return http.StatusOK
}

const versionMark = "vault:v"

// versioned returns a ciphertext, signature or HMAC as clients see it: "vault:v3:" and base64.
func versioned(version uint32, data []byte, encoding *base64.Encoding) string {
	b := append(make([]byte, 0, len(versionMark)+11+encoding.EncodedLen(len(data))), versionMark...)
	b = encoding.AppendEncode(append(strconv.AppendUint(b, uint64(version), 10), ':'), data)
	return unsafe.String(&b[0], len(b)) // as strings.Builder does; nothing else refers to b
}

// parseVersioned is the inverse of versioned. Version 0 is what the first Vault called version 1.
func parseVersioned(what, text string, encoding *base64.Encoding) (version uint32, data []byte, err error) {
	rest, marked := strings.CutPrefix(text, versionMark)
	digits, rest, complete := strings.Cut(rest, ":")
	number, err := strconv.ParseUint(digits, 10, 31)
	switch {
	case text == "":
		return 0, nil, invalid("missing %s", what)
	case !marked || !complete || err != nil:
		return 0, nil, invalid("invalid %s: it must start with a prefix such as vault:v1:", what)
	}
	if data, err = encoding.DecodeString(rest); err != nil {
		return 0, nil, invalid("invalid %s: could not decode base64", what)
	}
	return max(uint32(number), 1), data, nil
}
