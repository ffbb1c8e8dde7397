package web

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// A form carries what makes its save safe in two hidden fields, which stay the same while the form
// is rejected. The server checks both in the transaction of the write.
const seenName, attemptName = "seen", "attempt"

// seen is the object that a form was opened with: the JSON of its fields, or one of the constants.
type seen string

const (
	// seenNothing is for an action, and for an object that the person cannot read.
	seenNothing seen = ""
	// seenMissing is for an object that the form creates.
	seenMissing seen = "null"
)

func (s seen) field() view.Field {
	return view.Field{Control: view.Hidden, Name: seenName, Value: string(s)}
}

// values is empty unless the form edits an object. The server rejects a malformed one.
func (s seen) values() (all changes) {
	if text := []byte(s); checkSize(text) == nil {
		_ = json.Unmarshal(text, &all)
	}
	return all
}

// checkSize bounds the memory that decoding a posted object takes.
func checkSize(text []byte) error {
	return object.Measure(text).Within(object.Size{Depth: object.MaxDepth, Fields: object.MaxFields, Items: len(text)})
}

func (r *request) seen() seen { return seen(r.text(seenName)) }

// sendIfUnchanged makes a request that fails unless the object is as the person has seen it.
func (r *request) sendIfUnchanged(verb, path string, in fields) (*conclavev1.CallResponse, error) {
	request := &conclavev1.CallRequest{Verb: verb, Path: path, MustBeNew: r.seen() == seenMissing}
	if !request.MustBeNew {
		request.Expected = []byte(r.seen())
	}
	return r.sendRequest(request, in)
}

// isStale reports whether sendIfUnchanged has found another object than the person has seen.
func isStale(err error) bool {
	return fault.Is(err, fault.Conflict) || fault.Is(err, fault.AlreadyExists)
}

// attemptField lets a person submit a form again after its response was lost. A write that has
// taken effect then gets its first response, so the form must repeat that write exactly.
func attemptField() view.Field {
	return view.Field{Control: view.Hidden, Name: attemptName, Value: rand.Text()}
}

// idempotencyKey is the same for the same request from the same page. It is empty for a form
// without an attemptField.
func (r *request) idempotencyKey(method string, in proto.Message) string {
	attempt := r.field(attemptName)
	if attempt == "" {
		return ""
	}
	wire, _ := proto.MarshalOptions{Deterministic: true}.Marshal(in) // the request itself reports the error
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %s %s", attempt, method, wire))
	return hex.EncodeToString(sum[:])
}
