package access

import (
	"os"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client/awsauth"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// signAWS replaces the fields of "login --method aws" with a signed request, unless they are one.
func signAWS(c *cobra.Command, fields map[string]any) (map[string]any, error) {
	if fields["iam_request_headers"] != nil {
		return fields, nil
	}
	signer, role := awsauth.Signer{ServerID: os.Getenv("CONCLAVE_AWS_SERVER_ID"), Region: os.Getenv("CONCLAVE_AWS_REGION")}, ""
	known := map[string]*string{"role": &role, "header_value": &signer.ServerID, "region": &signer.Region}
	for name, value := range fields {
		text, ok := value.(string)
		if !ok || known[name] == nil {
			return nil, cli.Usagef("the aws method accepts role, header_value and region; it reads AWS credentials from the environment")
		}
		*known[name] = text
	}
	if signer.ServerID == "" {
		return nil, cli.Usagef("the aws method requires header_value=ID, which is the iam_server_id_header_value of the auth method")
	}
	input, err := signer.Input(c.Context(), role)
	signed := map[string]any{}
	for name, value := range input {
		signed[name] = value
	}
	return signed, err
}
