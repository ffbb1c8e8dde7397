package vaultimport

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
)

const totpFolder, enforcementFolder = "identity/mfa/method/totp", "identity/mfa/login-enforcement"

// totpMethod omits enable_self_enrollment. No secret is imported, so with that setting anybody who
// has a user's password could enroll.
type totpMethod struct {
	Name      string `json:"name"`
	Issuer    string `json:"issuer"`
	Algorithm string `json:"algorithm"`
	Digits    int    `json:"digits"`
	Period    int    `json:"period"`
	Skew      int    `json:"skew"`
	KeySize   int    `json:"key_size"`
	QRSize    int    `json:"qr_size"`
	Attempts  int    `json:"max_validation_attempts"`
}

type enforcement struct {
	Methods   []string `json:"mfa_method_ids"`
	Accessors []string `json:"auth_method_accessors"`
	Types     []string `json:"auth_method_types"`
	Entities  []string `json:"identity_entity_ids"`
	Groups    []string `json:"identity_group_ids"`
}

// secondFactors copies TOTP methods and login enforcements. If an enforcement cannot be copied, it
// marks the auth methods that the enforcement may apply to.
func (i *importer) secondFactors(ctx context.Context) error {
	methods, err := i.totpMethods(ctx)
	if err != nil {
		return err
	}
	names, err := i.from.list(ctx, enforcementFolder)
	if i.forbidden(enforcementFolder, err) {
		i.unenforced(nil)
		return nil
	}
	for n := 0; n < len(names) && err == nil; n++ {
		err = i.enforcement(ctx, enforcementFolder+"/"+names[n], methods)
	}
	return err
}

// unenforced takes nil for an enforcement that cannot be read.
func (i *importer) unenforced(e *enforcement) {
	for _, m := range i.methods {
		// An entity or a member of a group can log in with any method.
		m.factor = m.factor || e == nil || len(e.Entities)+len(e.Groups) > 0 || slices.Contains(e.Accessors, m.Accessor) || slices.Contains(e.Types, m.Type)
	}
}

// totpMethods returns the cluster's ID for each method of the source that it has.
func (i *importer) totpMethods(ctx context.Context) (map[string]string, error) {
	ids := i.mfaMethods
	return ids, i.all(ctx, totpFolder, 1, func(ctx context.Context, id string) error {
		var theirs totpMethod
		data, err := i.from.read(ctx, totpFolder+"/"+id, "")
		if err != nil || data == nil {
			return err
		}
		if err := json.Unmarshal(data, &theirs); err != nil {
			return err
		}
		theirs.Name = cmp.Or(theirs.Name, id) // a repeated import finds it by name, and so does X-Vault-MFA
		ids[id], err = i.totpMethod(ctx, id, theirs)
		return err
	})
}

func (i *importer) totpMethod(ctx context.Context, id string, theirs totpMethod) (string, error) {
	var ours struct {
		Info map[string]totpMethod `json:"key_info"`
	}
	data, err := i.to.Call(ctx, "list", totpFolder, nil)
	if err == nil {
		err = json.Unmarshal(data, &ours)
	}
	if err != nil && !refused(err) {
		return "", err
	}
	own := i.ledger.get(totpFolder + "/" + id).GetNotes()[noteID]
	if _, ok := ours.Info[own]; !ok {
		own = ""
		for other, m := range ours.Info {
			if m.Name == theirs.Name {
				own = other
			}
		}
	}
	it := i.identityItem(totpFolder, totpFolder, id, own, totpFolder+"/"+id, theirs)
	it.kind, it.equal = "settings", ours.Info[own] == theirs
	if became, err := i.reconcile(ctx, it); err != nil || became == behind {
		return "", err
	}
	return it.notes[noteID], nil
}

func (i *importer) enforcement(ctx context.Context, path string, methods map[string]string) error {
	data, err := i.from.read(ctx, path, "")
	if i.forbidden(path, err) {
		i.unenforced(nil)
		return nil
	}
	if err != nil || data == nil {
		return err
	}
	theirs := new(enforcement)
	if err := json.Unmarshal(data, theirs); err != nil {
		return err
	}
	e := &enforcement{
		Methods: translate(theirs.Methods, methods), Accessors: translate(theirs.Accessors, i.accessors),
		Entities: translate(theirs.Entities, i.entities), Groups: translate(theirs.Groups, i.groupIDs),
		Types: slices.DeleteFunc(slices.Clone(theirs.Types), func(name string) bool { return methodKinds()[name].engine.Type == "" }),
	}
	enforced := false
	switch {
	case len(e.Methods) == 0:
		i.left(path, "none of its MFA methods is imported; Conclave supports only TOTP")
	case len(e.Entities) < len(theirs.Entities) || len(e.Groups) < len(theirs.Groups):
		i.left(path, "it requires MFA for an entity or group that is not imported")
	default:
		enforced, err = i.enforce(ctx, path, e)
	}
	if !enforced {
		i.unenforced(theirs)
	}
	return err
}

// enforce reports whether the cluster has the enforcement afterward.
func (i *importer) enforce(ctx context.Context, path string, e *enforcement) (bool, error) {
	var ours enforcement
	found, ok, err := i.find(ctx, path, &ours)
	if err != nil || !ok {
		return false, err
	}
	became, err := i.reconcile(ctx, item{
		kind: "settings", path: path, form: enforcementForm, source: e, exists: found, write: i.writing(path, clearing(chosen(asJSON(e)), chosen(asJSON(ours)))),
		equal: equal(ours.Methods, e.Methods) && equal(ours.Accessors, e.Accessors) && equal(ours.Types, e.Types) &&
			equal(ours.Entities, e.Entities) && equal(ours.Groups, e.Groups),
	})
	if err != nil || became == behind || i.Snapshot != nil {
		return became != behind, err
	}
	for _, id := range e.Methods {
		if method, err := i.have(ctx, totpFolder+"/"+id); fieldOf(method, "enable_self_enrollment") == "true" {
			return true, err
		}
	}
	report := i.left
	if became != made { // the cluster does not tell who has enrolled since
		report = i.remark
	}
	report(path, "MFA secrets cannot be read: enroll its users at %s/admin-generate, or set enable_self_enrollment on the method", totpFolder)
	return true, nil
}
