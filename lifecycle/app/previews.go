package app

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// permitPreviews verifies that the caller can write previews, if the identity can.
func (r *request) permitPreviews(a *conclavev1.App) error {
	if !a.GetPreviews() {
		return nil
	}
	path := a.Mount + "/data/" + idOf(a) + "/" + reference.Previews + "/*"
	p, err := policy.Parse(policyName(a), []byte(rule(access.CalledBy(r.ctx).From+path, `"create", "update", "delete"`, a.Environment)))
	if err != nil {
		return err
	}
	if covers, _ := access.CallerOf(r.ctx).ACL.Covers(p, r.call.Now); !covers {
		return denied("the identity would have more access than you; you need create, update and delete on %s", path)
	}
	return nil
}

func (r *request) notePreviews(a *conclavev1.App) {
	had, directory := r.previous(a).GetPreviews(), a.Directory+"/"+reference.Previews+"/"
	switch {
	case had == a.GetPreviews():
	case had:
		r.note(update, "previews", directory, "the identity can no longer write them")
	case r.previous(a) != nil:
		r.note(update, "previews", directory, "the identity can now write and remove all of them")
	default:
		r.note(create, "previews", directory, "the identity can write and remove all of them")
	}
}
