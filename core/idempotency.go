package core

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/reply"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/xaes"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// answersFor is how long the answer of a write with an idempotency key is kept.
const answersFor = 10 * time.Minute

// answerPath is where the answer lies. Who logs in is nobody yet, and needs it the most: a secret
// id or a passcode may count only once.
func (c *call) answerPath() string {
	id := "anonymous"
	switch {
	case c.identity == nil:
	case c.identity.Kind == "certificate": // it may have been renewed since the first attempt, for the same name, role and policies
		holder := sha256.Sum256(fmt.Appendf(nil, "%v %q", c.request.Certificate.URIs, c.identity.Policies))
		id = hex.EncodeToString(holder[:16])
	default:
		id = c.identity.ID
	}
	sum := sha256.Sum256([]byte(c.request.IdempotencyKey))
	return reply.Prefix + id + "/" + hex.EncodeToString(sum[:16])
}

// repeated looks for the answer that an earlier request with the same key was given, and gives it
// again.
func (c *call) repeated(a *attempt) bool {
	if c.request.IdempotencyKey == "" {
		return false
	}
	r, ok, err := a.tx.Get(c.answerPath())
	if err != nil {
		a.err = err
		return true
	}
	if !ok || r.Index.Expires < a.now.Unix() {
		return false
	}
	stored := new(peerv1.AnswerRecord)
	if a.err = proto.Unmarshal(r.Value, stored); a.err != nil {
		return true
	}
	if !bytes.Equal(stored.Request, c.digest()) {
		a.err = fault.New(fault.Invalid, "the idempotency key belongs to another request; use a new one for each write")
		return true
	}
	a.repeated = true
	for i := range c.request.Ops { // a right may have ended since, or the caller is another one whom an auth method knows by the same name
		if _, _, a.err = c.authorise(a, &c.request.Ops[i]); a.err != nil {
			return true
		}
	}
	if a.err = c.core.intents.Answered(a.tx, stored.Intents, c.answerPath()); a.err == nil {
		a.results, a.err = c.openAnswer(stored)
	}
	return true
}

// answerKey belongs to the client's key. The state holds only hashes of tokens, and this keeps it
// so for those that stand in answers.
func (c *call) answerKey() (*xaes.AEAD, error) {
	sum := sha256.Sum256([]byte("answer " + c.request.IdempotencyKey))
	return xaes.New(sum[:])
}

func (c *call) openAnswer(r *peerv1.AnswerRecord) ([]Result, error) {
	key, err := c.answerKey()
	if err != nil || len(r.Answer) < xaes.NonceSize {
		return nil, fault.Wrap(err, fault.Internal, "a stored answer is damaged")
	}
	plain, err := key.Open(nil, r.Answer[:xaes.NonceSize], r.Answer[xaes.NonceSize:], r.Request)
	if err != nil {
		return nil, err
	}
	answer := new(peerv1.ForwardResponse)
	if err := proto.Unmarshal(plain, answer); err != nil {
		return nil, err
	}
	return reply.FromWire(answer, len(c.request.Ops))
}

func (c *call) sealAnswer(results []Result) (*peerv1.AnswerRecord, error) {
	key, err := c.answerKey()
	if err != nil {
		return nil, err
	}
	plain, err := proto.Marshal(reply.ToWire(results))
	if err != nil {
		return nil, err
	}
	r := &peerv1.AnswerRecord{Request: c.digest()}
	nonce := make([]byte, xaes.NonceSize, xaes.NonceSize+len(plain)+xaes.Overhead)
	_, _ = rand.Read(nonce)
	r.Answer = key.Seal(nonce, nonce, plain, r.Request)
	return r, nil
}

// remember stores the answer in the transaction that it answers.
func (c *call) remember(a *attempt) error {
	if c.request.IdempotencyKey == "" {
		return nil
	}
	record, err := c.sealAnswer(a.results)
	if err != nil {
		return err
	}
	if record.Intents, err = c.core.intents.Answer(a.tx, c.answerPath()); err != nil {
		return err
	}
	return state.Write(a.tx, c.answerPath(), record, a.now.Add(answersFor).Unix())
}

// digest is the same for the same operations whose answers go the same way: in clear or wrapped. It
// is stored sealed.
func (c *call) digest() []byte {
	h := sha256.New()
	_, _ = fmt.Fprintf(h, "%t ", c.request.WrapTTL > 0)
	for _, op := range c.request.Ops {
		b, _ := proto.MarshalOptions{Deterministic: true}.Marshal(op.Input)
		_, _ = fmt.Fprintf(h, "%s %d %s %d ", op.Verb, len(op.Path), op.Path, len(b))
		_, _ = h.Write(b)
	}
	return h.Sum(nil)
}
