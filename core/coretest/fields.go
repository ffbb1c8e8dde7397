package coretest

import (
	"encoding/json"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Send sends any value as JSON, and returns the response as a client sees it. The ID of a lease is
// added as lease_id.
func (s *Stage) Send(verb engine.Verb, path string, input any) (output map[string]any, err error) {
	text, err := json.Marshal(input)
	if err != nil {
		return nil, err
	}
	out, err := s.Do(s.Request(verb, path, &conclavev1.CallRequest{Input: text}))
	if err != nil {
		return nil, err
	}
	if text, err = s.Core.Encode(out); err != nil {
		return nil, err
	}
	output = map[string]any{}
	if leased, ok := out.(*conclavev1.Leased); ok {
		output["lease_id"] = leased.Lease.Id
	}
	return output, json.Unmarshal(text, &output)
}

// Succeeds is Send for a request that must succeed.
func (s *Stage) Succeeds(verb engine.Verb, path string, input any) map[string]any {
	s.Helper()
	output, err := s.Send(verb, path, input)
	if err != nil {
		s.Fatalf("%s %s: %v", verb, path, fault.Detail(err))
	}
	return output
}

// FailsWith is Send for a request whose error must contain a message.
func (s *Stage) FailsWith(message string, verb engine.Verb, path string, input any) {
	s.Helper()
	if _, err := s.Send(verb, path, input); err == nil || !strings.Contains(err.Error(), message) {
		s.Errorf("%s %s: got %v, want an error with %q", verb, path, err, message)
	}
}
