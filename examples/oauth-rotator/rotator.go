package main

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// step is the request for one step of a rotation. The values are objects of the class oauth-client.
type step struct {
	ID, Step, Namespace, Path string
	Sequence                  uint64
	Current, Pending, Former  map[string]any
}

// response has the ID of the request, which Conclave requires.
type response struct {
	ID            string         `json:"id"`
	Pending       map[string]any `json:"pending,omitempty"`
	AcceptedUntil time.Time      `json:"accepted_until,omitzero"`
}

// errRejected makes Conclave undo the rotation. After any other error, it retries the step.
var errRejected = errors.New("rejected")

const (
	// namePrefix starts the name of each client secret that this service creates. The ID of the
	// rotation follows, so that a repeated step finds what the earlier one has left.
	namePrefix = "conclave "
	// propagation is how long the token endpoint may take to learn of a new secret.
	propagation = 10 * time.Minute
	// tokenLifetime is the longest default lifetime of an access token. Removing a client secret
	// does not revoke the tokens that were issued for it.
	tokenLifetime = 90 * time.Minute
)

type rotator struct {
	key []byte
	// clients maps the path of each secret to its client ID. Without this list, anyone who can
	// write a secret could obtain a credential for any application that the service owns.
	clients  map[string]string
	provider *entra
	logger   *slog.Logger

	mu   sync.Mutex
	last map[string]progress // by path
}

// progress is the latest step of a secret.
type progress struct {
	sequence uint64
	began    time.Time
	done     *response
}

func newRotator(key []byte, clients map[string]string, provider *entra, logger *slog.Logger) *rotator {
	return &rotator{key: key, clients: clients, provider: provider, logger: logger, last: map[string]progress{}}
}

func (r *rotator) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, request.Body, 4<<20))
	if err != nil || !r.isSigned(request.Header, body) {
		http.Error(w, "invalid signature", http.StatusUnauthorized)
		return
	}
	var s step
	if json.Unmarshal(body, &s) != nil {
		http.Error(w, "invalid request", http.StatusBadRequest)
		return
	}
	if s.Step == "" { // an event, such as that of "conclave webhook test"
		return
	}
	out, err := r.once(request.Context(), &s)
	if err != nil {
		r.logger.Warn("a step failed", "step", s.Step, "path", s.Path, "cause", err)
		status := http.StatusServiceUnavailable
		if errors.Is(err, errRejected) {
			status = http.StatusUnprocessableEntity
		}
		http.Error(w, "see the log of the service", status)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(out) // Conclave repeats a step whose response is lost
}

// isSigned verifies a request as the Standard Webhooks specification describes.
func (r *rotator) isSigned(h http.Header, body []byte) bool {
	sent, err := strconv.ParseInt(h.Get("webhook-timestamp"), 10, 64)
	if err != nil || time.Since(time.Unix(sent, 0)).Abs() > 5*time.Minute {
		return false
	}
	mac := hmac.New(sha256.New, r.key)
	_, _ = fmt.Fprintf(mac, "%s.%d.%s", h.Get("webhook-id"), sent, body)
	want := []byte("v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	return slices.ContainsFunc(strings.Fields(h.Get("webhook-signature")), func(got string) bool { return hmac.Equal([]byte(got), want) })
}

// once rejects a request that is late, and repeats the response to one that was already done.
func (r *rotator) once(ctx context.Context, s *step) (*response, error) {
	secret := path.Join(s.Namespace, s.Path)
	client := r.clients[secret]
	if client == "" || (s.Current != nil || s.Step == "create") && s.Current["client_id"] != client {
		return nil, fmt.Errorf("%w: ROTATED does not list this path with this client_id", errRejected)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	last := r.last[secret]
	switch {
	case s.Sequence < last.sequence:
		return nil, fmt.Errorf("%w: a later step has arrived", errRejected)
	case s.Sequence > last.sequence:
		last = progress{sequence: s.Sequence, began: time.Now()}
	}
	var err error
	if last.done == nil {
		last.done, err = r.do(ctx, s, client, last.began)
	}
	r.last[secret] = last
	return last.done, err
}

func (r *rotator) do(ctx context.Context, s *step, client string, began time.Time) (out *response, err error) {
	out, name := &response{ID: s.ID}, namePrefix+s.ID
	ofThisRotation := func(p password) bool { return p.DisplayName == name }
	switch s.Step {
	case "create":
		if err = r.provider.remove(ctx, client, ofThisRotation); err == nil {
			out.Pending = s.Current
			out.Pending["client_secret"], err = r.provider.add(ctx, client, name)
		}
	case "set": // the provider has accepted the secret since it created it
	case "test":
		_, err = r.provider.token(ctx, client, fmt.Sprint(s.Pending["client_secret"]))
		if errors.Is(err, errInvalidClient) && time.Since(began) > propagation {
			err = fmt.Errorf("%w: %w", errRejected, err)
		}
	case "finish":
		out.AcceptedUntil, err = time.Now().Add(tokenLifetime), r.revoke(ctx, s, client, name)
	case "undo":
		err = r.provider.remove(ctx, client, ofThisRotation)
	default:
		err = fmt.Errorf("%w: unknown step", errRejected)
	}
	if err != nil {
		return nil, err
	}
	return out, nil
}

// revoke removes the secrets of earlier rotations, and the former one if somebody else created it.
// It succeeds only when the token endpoint rejects the former secret.
func (r *rotator) revoke(ctx context.Context, s *step, client, name string) error {
	former, _ := s.Former["client_secret"].(string)
	err := r.provider.remove(ctx, client, func(p password) bool {
		return p.DisplayName != name && (strings.HasPrefix(p.DisplayName, namePrefix) || p.Hint != "" && strings.HasPrefix(former, p.Hint))
	})
	if err != nil || former == "" {
		return err
	}
	switch _, err := r.provider.token(ctx, client, former); {
	case err == nil:
		return errors.New("the former secret is still accepted")
	case !errors.Is(err, errInvalidClient):
		return err
	}
	return nil
}
