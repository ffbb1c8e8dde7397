package client

import (
	"context"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Services returns the services whose variable names the caller can see. If variable is not empty,
// it returns those with a name that contains it, and those that it could not search completely.
func (c *Client) Services(ctx context.Context, variable string) (all []*conclavev1.ServiceVariables, err error) {
	for in := (&conclavev1.ListServicesRequest{Variable: variable, Limit: 100}); ; {
		page, err := exchange(ctx, c, "read", "sys/variables", in, new(conclavev1.ServiceList))
		if all, in.After = append(all, page.GetServices()...), page.GetNextAfter(); err != nil || in.After == "" {
			return all, err
		}
	}
}

// Service returns the names of the variables of OWNER/NAME, and compares the values of the given
// environments.
func (c *Client) Service(ctx context.Context, service string, compare ...string) (*conclavev1.ServiceVariables, error) {
	return exchange(ctx, c, "read", "sys/variables/"+service, &conclavev1.ReadServiceRequest{Compare: compare}, new(conclavev1.ServiceVariables))
}

// ChangeVariables changes some variables of an environment of OWNER/NAME, and keeps the others.
func (c *Client) ChangeVariables(ctx context.Context, service, environment string, in *conclavev1.ChangeVariablesRequest) (*conclavev1.VariableChanges, error) {
	return exchange(ctx, c, "write", "sys/variables/"+service+"/"+environment, in, new(conclavev1.VariableChanges))
}

// VariableHistory returns which variables the retained versions of an environment have changed.
func (c *Client) VariableHistory(ctx context.Context, service, environment string) (*conclavev1.VariableHistory, error) {
	return c.VariableHistoryOf(ctx, service, environment, "")
}

// VariableHistoryOf returns the changes of one variable.
func (c *Client) VariableHistoryOf(ctx context.Context, service, environment, name string) (*conclavev1.VariableHistory, error) {
	return exchange(ctx, c, "read", "sys/variables/"+service+"/"+environment+"/history", &conclavev1.VariableHistoryRequest{Variable: name}, new(conclavev1.VariableHistory))
}

// AnnotateVariable sets the note or the declared kind of a variable.
func (c *Client) AnnotateVariable(ctx context.Context, service, environment string, in *conclavev1.AnnotateVariableRequest) error {
	_, err := exchange(ctx, c, "write", "sys/variables/"+service+"/"+environment+"/annotate", in, new(conclavev1.Nothing))
	return err
}

// SecretOf converts the response of a KV read that was sent without a Client, so that
// Secret.Resolve can resolve its references. The path does not include the mount.
func SecretOf(path string, response *conclavev1.GetResponse) *Secret {
	return new(KV).newSecret(path, response)
}

// Response is the inverse of SecretOf. Of the metadata, it has only the owner, the environment and
// the custom fields.
func (s *Secret) Response() *conclavev1.GetResponse {
	m := s.Metadata
	r := &conclavev1.GetResponse{
		Value: &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: s.data}}, References: s.references,
		Version:  &conclavev1.Version{Version: s.Version, Created: timestamppb.New(s.Created), CreatedBy: s.CreatedBy},
		Metadata: &conclavev1.Metadata{Owner: &m.Owner, Environment: &m.Environment, CustomMetadata: &conclavev1.CustomMetadata{Fields: m.Custom}},
	}
	if s.previewOf != "" {
		r.PreviewOf = &s.previewOf
	}
	if s.object {
		r.Value.Kind = &conclavev1.Value_Object{Object: s.data}
	}
	if !s.Deletion.IsZero() {
		r.Version.Deleted = timestamppb.New(s.Deletion)
	}
	return r
}
