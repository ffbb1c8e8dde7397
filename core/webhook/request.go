package webhook

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/outbound"
)

// Signatures follow https://github.com/standard-webhooks/standard-webhooks, so that its libraries
// verify them. A request looks like this:
//
//	webhook-id: 3f0c9a51b7d24e6688aa0b1c
//	webhook-timestamp: 1767225600
//	webhook-signature: v1,K5oZfzN95Z9UVu1EsfQmfVNQhnkZ2pj9o9NDN/H/pI4=
//
//	{"type":"rotation.overdue", ...}
//
// The signature is the HMAC-SHA256 of "id.timestamp.body", and there is one for each key that
// counts, with spaces between them.
const keyPrefix = "whsec_"

const (
	keySize = 32
	// overlap is how long a former key signs besides the new one.
	overlap = 24 * time.Hour
	// maxKeys bounds the signatures of a request, however often the key is changed in a day.
	maxKeys = 5
)

func newKey() *peerv1.WebhookRecord_Key {
	key := make([]byte, keySize)
	_, _ = rand.Read(key) // never fails
	return &peerv1.WebhookRecord_Key{Key: key}
}

func keyText(k *peerv1.WebhookRecord_Key) string {
	return keyPrefix + base64.StdEncoding.EncodeToString(k.Key)
}

// sign returns the signatures by all keys that count. Receivers compare the timestamp with their
// own clock, so it is that of this machine and not the time of the cluster.
func sign(keys []*peerv1.WebhookRecord_Key, now time.Time, id string, at time.Time, body []byte) string {
	var all []string
	for _, k := range keys {
		if k.Until != 0 && k.Until <= now.Unix() {
			continue
		}
		mac := hmac.New(sha256.New, k.Key)
		_, _ = fmt.Fprintf(mac, "%s.%d.", id, at.Unix())
		_, _ = mac.Write(body)
		all = append(all, "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	}
	return strings.Join(all, " ")
}

func termsOf(w *conclavev1.Webhook) outbound.Terms {
	return outbound.Terms{CA: w.Ca, Loopback: w.AllowLoopback}
}

// request is signed and ready to be sent, without the key.
type request struct {
	name, url string
	terms     outbound.Terms
	header    http.Header
	body      []byte
}

// prepare signs a request to a webhook.
func (s *Store) prepare(name string, r *peerv1.WebhookRecord, id string, body []byte) *request {
	at := time.Now()
	header := http.Header{"User-Agent": {"conclave"}}
	header.Set("webhook-id", id)
	header.Set("webhook-timestamp", strconv.FormatInt(at.Unix(), 10))
	header.Set("webhook-signature", sign(r.Keys, s.host.Node().Now(), id, at, body))
	return &request{name, r.Webhook.Url, termsOf(r.Webhook), header, body}
}

// refuses reports the statuses by which a service says that it does not do what it is asked for.
// With the others from 400 to 499 it asks for patience.
func refuses(status int) bool {
	return status/100 == 4 && status != http.StatusRequestTimeout && status != http.StatusTooEarly && status != http.StatusTooManyRequests
}

// prepareEvents returns the request that delivers events. Only a chat message has more than one.
func (s *Store) prepareEvents(name string, r *peerv1.WebhookRecord, all []*peerv1.WebhookEvent) *request {
	if r.Webhook.Format == formatSlack {
		return &request{name, r.Webhook.Url, termsOf(r.Webhook), http.Header{"User-Agent": {"conclave"}}, chatBody(all)}
	}
	return s.prepare(name, r, all[0].Id, all[0].Body)
}

// errGone is the cause of a response with the status 410.
var errGone = errors.New("the receiver is gone permanently")

const maxRetryAfter = time.Hour

// retryAfter parses the header Retry-After (RFC 9110, section 10.2.3). It is 0 for an invalid
// value.
func retryAfter(value string, now time.Time) time.Duration {
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil || errors.Is(err, strconv.ErrRange) {
		return min(time.Duration(seconds)*time.Second, maxRetryAfter)
	}
	at, _ := http.ParseTime(value)
	return min(max(at.Sub(now), 0), maxRetryAfter)
}

// send returns the response if its status is 2xx. An error of the kind Precondition means that the
// service rejected the request. After one of the kind Unknown, the request may have taken effect.
func (r *request) send(ctx context.Context) (*outbound.Answer, error) {
	a, err := r.terms.Post(ctx, r.url, r.header, r.body)
	if err := r.check(a, err); err != nil {
		return nil, err
	}
	return a, nil
}

// notify is send for events, for which the body of the response does not matter.
func (r *request) notify(ctx context.Context) (status int, err error) {
	a, err := r.terms.Post(ctx, r.url, r.header, r.body)
	if a != nil {
		return a.Status, r.check(a, nil)
	}
	return 0, r.check(nil, err)
}

func (r *request) check(a *outbound.Answer, err error) error {
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		err = fmt.Errorf("%s: %w", hostOf(r.url), withURL.Err) // the rest of the URL can be a secret
	}
	var known *fault.Error
	switch {
	case errors.As(err, new(outbound.ProxyError)):
		return fault.Wrap(err, fault.Unknown, "the webhook %s is unreachable: %s", r.name, fault.From(err).Msg)
	case errors.As(err, &known):
		return fault.Wrap(err, known.Kind, "the webhook %s: %s", r.name, known.Msg)
	case errors.Is(err, context.DeadlineExceeded):
		return fault.Wrap(err, fault.Unknown, "the webhook %s did not respond in time", r.name)
	case err != nil:
		return fault.Wrap(err, fault.Unknown, "the webhook %s is unreachable or closed the connection: check its address and certificate, and see the leader's server log", r.name)
	case a.Status/100 == 2:
		return nil
	}
	failure := fault.New(fault.Unknown, "the webhook %s responded with status %d", r.name, a.Status)
	if refuses(a.Status) {
		failure = fault.New(fault.Precondition, "the webhook %s rejected the request with status %d", r.name, a.Status)
	}
	if a.Status == http.StatusGone {
		failure.Err = errGone
	}
	failure.After = retryAfter(a.Header.Get("Retry-After"), time.Now())
	return failure
}
