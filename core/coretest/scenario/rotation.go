package scenario

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Rotator is a rotator webhook for a target that accepts one password at a time.
type Rotator struct {
	Mu       sync.Mutex
	Password string
	// Former is the password that the last step finish has named.
	Former string
	Steps  []string
	// Status is the status for a step; 0 means 200.
	Status func(step string, attempt int) int
}

func (k *Rotator) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	var in struct {
		Step                     string
		Current, Pending, Former struct{ Password string }
	}
	if json.Unmarshal(body, &in) != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	k.Mu.Lock()
	defer k.Mu.Unlock()
	k.Steps = append(k.Steps, in.Step)
	attempt := 0
	for _, s := range k.Steps {
		if s == in.Step {
			attempt++
		}
	}
	if in.Step == "set" {
		k.Password = in.Pending.Password
	}
	if in.Step == "finish" {
		k.Former = in.Former.Password
	}
	if in.Step == "undo" {
		k.Password = in.Current.Password
	}
	if k.Status != nil {
		if status := k.Status(in.Step, attempt); status != 0 {
			w.WriteHeader(status)
		}
	}
	Acknowledge(w, body)
}

// Acknowledge responds to the request of a rotation step, and accepts the value that it offers.
func Acknowledge(w http.ResponseWriter, request []byte) {
	var step struct {
		ID      string          `json:"id"`
		Pending json.RawMessage `json:"pending,omitempty"`
	}
	_ = json.Unmarshal(request, &step) // another request gets no ID
	_ = json.NewEncoder(w).Encode(step)
}

// ReceiveSteps starts a receiver that acknowledges each step.
func ReceiveSteps(t *testing.T) *Receiver {
	var r atomic.Pointer[Receiver]
	r.Store(Receive(t, func(w http.ResponseWriter, _ *http.Request, n int) { Acknowledge(w, []byte(r.Load().All()[n-1].Body)) }))
	return r.Load()
}

// Received returns the steps so far.
func (k *Rotator) Received() []string {
	k.Mu.Lock()
	defer k.Mu.Unlock()
	return slices.Clone(k.Steps)
}

// NewWithRotator returns a cluster in which a Rotator rotates "secret/key".
func NewWithRotator(t *testing.T) (*Stage, *Rotator) {
	s, k := New(t).Unseal(), &Rotator{Password: "first"}
	server := httptest.NewServer(k)
	t.Cleanup(server.Close)
	s.Op(engine.Write, "sys/webhooks/keys", `{"url": "`+server.URL+`", "allow_loopback": true}`)
	s.Op(engine.Write, "sys/rotation/policies/keys", `{"path": "secret/*", "max_age": "30d", "rotator": "webhook", "webhook": "keys"}`)
	s.Must(engine.Write, "secret/data/key", Classed("first", conclavev1.Class_CLASS_PASSWORD))
	return s, k
}

// AwaitStep runs the jobs until a rotation has come to a step, "" for its end.
func (s *Stage) AwaitStep(path, step string) {
	s.Helper()
	defer s.RunJobs()()
	testwait.Eventually(s, func() error {
		// The secret may be missing for a moment, while a webhook of the test replaces it.
		why, err := s.As(s.Bearer, engine.Read, "sys/rotation/why/secret/"+path, "")
		if err != nil {
			return err
		}
		if now := why["state"].(map[string]any); now["step"] != step {
			return fmt.Errorf("the step is not %q yet: %v", step, now)
		}
		return nil
	})
}

// PasswordAt returns the password at a stage of a secret, such as "pending".
func (s *Stage) PasswordAt(path, stage string) (string, error) {
	out, err := s.Do(s.Request(engine.Read, "secret/data/"+path, &conclavev1.GetRequest{Stage: stage}))
	if err != nil {
		return "", err
	}
	var v struct{ Password string }
	return v.Password, json.Unmarshal(out.(*conclavev1.GetResponse).Value.GetObject(), &v)
}

// RotationState returns the state of a secret's rotation.
func (s *Stage) RotationState(path string) Output {
	s.Helper()
	return s.Op(engine.Read, "sys/rotation/why/secret/"+path, "")["state"].(map[string]any)
}
