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
	for server, sent := range map[string]*conclavev1.Error{
		"current": {Reason: "invalid", Message: "reworded", Code: "labels_missing", Details: map[string]string{"labels": "class,owner"}},
		"0.3.0":   {Reason: "invalid", Message: "this mount requires metadata that is missing: class, owner"},
	} {
		err := fmt.Errorf("wrapped: %w", fromAPI(sent))
		if !errors.Is(err, ErrInvalid) || errors.Is(err, ErrNoRoute) || !slices.Equal(MissingLabels(err), []string{"class", "owner"}) {
			t.Errorf("%s: got %#v", server, FromError(err))
		}
		// An earlier attempt may have taken effect, so the caller must not act on the rejection.
		if unknown := ended(t.Context(), fromAPI(sent), true); unknown.Code != "" || unknown.Details() != nil {
			t.Errorf("%s: an unknown outcome has the code %q", server, unknown.Code)
		}
	}
}
