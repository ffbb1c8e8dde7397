package client

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

func TestErrorsMatchTheirCode(t *testing.T) {
	t.Parallel()
	sent := &conclavev1.Error{Reason: "invalid", Message: "any text", Code: "labels_missing", Details: map[string]string{"labels": "class,owner"}}
	err := fmt.Errorf("wrapped: %w", fromAPI(sent))
	if !errors.Is(err, ErrInvalid) || errors.Is(err, ErrNoRoute) || !slices.Equal(MissingLabels(err), []string{"class", "owner"}) {
		t.Errorf("got %#v", FromError(err))
	}
	// An earlier attempt may have taken effect, so the caller must not act on the rejection.
	if unknown := ended(t.Context(), fromAPI(sent), true); unknown.Code != "" || unknown.Details() != nil {
		t.Errorf("an unknown outcome has the code %q", unknown.Code)
	}
}
