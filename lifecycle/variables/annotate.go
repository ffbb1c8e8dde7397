package variables

import (
	"cmp"
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// permitSettings treats a declaration that can stop reminders like a write of public_fields.
func (r *request) permitSettings(c config, names string) error {
	public := &conclavev1.CustomMetadata{Fields: map[string]string{class.PublicKey: names}, Merge: true}
	return r.imply(impact.Relabel, c, engine.Write, "metadata", &conclavev1.WriteMetadataRequest{Metadata: &conclavev1.Metadata{CustomMetadata: public}})
}

func (r *request) permitAnnotation(in *conclavev1.AnnotateVariableRequest) (config, error) {
	c, err := r.find(r.call.Param("environment"))
	if err != nil {
		return c, err
	}
	lowers := in.Declared != nil && *in.Declared != "credential"
	if lowers {
		err = r.permitSettings(c, in.Variable)
	}
	if err == nil && (in.Note != nil || !lowers) {
		err = r.imply(impact.Change, c, engine.Write, "data", &conclavev1.PutRequest{Value: &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte("{}")}}})
	}
	if err == nil && r.describe(c, false).Unknown != "" { // the response says whether the name exists
		err = r.imply(impact.Reveal, c, engine.Read, "data", new(conclavev1.GetRequest))
	}
	return c, err
}

func (s *Store) annotate(_ context.Context, call *engine.Call, in *conclavev1.AnnotateVariableRequest) (*conclavev1.Nothing, error) {
	r := s.begin(call)
	c, err := r.permitAnnotation(in)
	if err != nil {
		return nil, err
	}
	if r.versionOf(c) == 0 {
		return nil, fault.New(fault.NotFound, "%s has no variables yet; add one with '%s'", c, c.scope().Command("env set NAME"))
	}
	if err := c.mount.Engine.Credentials.Values.Annotate(r.callTo(c.mount, c.name()), in); err != nil {
		return nil, err
	}
	call.Audit("variable_annotated", in.Variable)
	if kind := in.GetDeclared(); kind != "" {
		call.Narrate("marked %s in %s as a %s", in.Variable, c, kind)
	} else {
		call.Narrate("reset whether %s in %s is a setting or a credential", in.Variable, c)
	}
	if in.GetDeclared() == string(reference.Setting) {
		call.DescribeChange("declared %s a setting, which is never due for rotation", in.Variable)
	} else if in.Declared != nil {
		call.DescribeChange("declared the kind of %s as %s", in.Variable, cmp.Or(in.GetDeclared(), "unknown"))
	}
	return new(conclavev1.Nothing), nil
}
