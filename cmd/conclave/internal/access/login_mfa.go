package access

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// completeMFA passes the second factors of a login. It prompts for each passcode, except for the
// first one if that is given.
func completeMFA(c *cobra.Command, cluster *client.Client, required *conclavev1.MFARequirement, given string) (*conclavev1.LoginResponse, error) {
	passcodes := map[string][]string{}
	for _, constraint := range required.Constraints {
		if len(constraint.Any) == 0 || slices.ContainsFunc(constraint.Any, func(m *conclavev1.MFAChoice) bool { return passcodes[m.Id] != nil }) {
			continue
		}
		passcode, err := passcodeFor(c, cluster, required.MfaRequestId, constraint.Any[0], given)
		if err != nil {
			return nil, err
		}
		passcodes[constraint.Any[0].Id], given = []string{passcode}, ""
	}
	input, err := json.Marshal(map[string]any{"mfa_request_id": required.MfaRequestId, "mfa_payload": passcodes})
	if err != nil {
		return nil, err
	}
	return cluster.Auth().Login(c.Context(), &conclavev1.LoginRequest{Path: "sys/mfa/validate", Input: input})
}

func passcodeFor(c *cobra.Command, cluster *client.Client, request string, method *conclavev1.MFAChoice, given string) (string, error) {
	if method.SelfEnrollmentEnabled {
		if err := selfEnroll(c, cluster, request, method.Id); err != nil {
			return "", err
		}
	} else if given != "" {
		return given, nil
	}
	prompt := "MFA passcode"
	if method.Name != "" {
		prompt += " for " + method.Name
	}
	passcode, err := cli.ReadSecret(c, prompt)
	return string(passcode), err
}

func selfEnroll(c *cobra.Command, cluster *client.Client, request, method string) error {
	var enrollment struct{ URL string }
	if err := cli.Request(c.Context(), cluster, "write", "identity/mfa/method/totp/self-enroll", map[string]string{"mfa_request_id": request, "mfa_method_id": method}, &enrollment); err != nil {
		return err
	}
	fmt.Fprintf(c.ErrOrStderr(), "This login requires MFA. Add this key to your authenticator app:\n\n  %s\n\n", enrollment.URL)
	return nil
}
