// Package kubernetes is the auth method for pods: the token of a service account is shown to the
// Kubernetes API, which says whose it is and whether it still stands (TokenReview). A token whose
// pod or account is gone is refused at once, which no signature could tell.
package kubernetes

import (
	"cmp"
	"context"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/outbound"
)

const (
	configPath = "config"
	rolePrefix = "role/"
)

var roles = engine.Collection[*conclavev1.KubernetesRole]{
	Pattern: rolePrefix + "*", Kind: "role", Validate: checkRole,
	Defaults: func(r *conclavev1.KubernetesRole) {
		r.AliasNameSource = cmp.Or(r.AliasNameSource, "serviceaccount_uid")
	},
}

// Engine returns the method.
func Engine() engine.Engine {
	login := engine.Handle(engine.Write, "login", "log in with a service account token", login).LoggingIn()
	login.Anonymous = true
	role := engine.RoutesWith[*conclavev1.KubernetesRequest, *conclavev1.KubernetesEmpty](&roles)
	return engine.Engine{
		Type: "kubernetes", Summary: "authenticates pods with their service account tokens",
		Suggest: suggest,
		Records: engine.Declare(engine.RestoreWithCluster, configPath, rolePrefix+"*"),
		Routes: engine.Administering(impact.Either,
			login,
			engine.Handle(engine.Read, "config", "read the Kubernetes API configuration", readConfig).Shaped(engine.Changed(configForm, configSchema)),
			engine.Handle(engine.Write, "config", "configure the Kubernetes API", writeConfig).Affecting(impact.Send).WithAccess(impact.Either).
				Disclosing("Sends the reviewer token to the configured Kubernetes API."),
			role.List, role.Read.Shaped(auth.Shape), role.Write, role.Delete,
		),
		Importer: &engine.Importer{Probe: probe},
		Auth: engine.Auth{
			Authenticate: recognise,
			Roles:        &engine.Roles{Prefix: rolePrefix, Metadata: "role", Detach: auth.DetachOf(termsIn)},
			Terms:        auth.TermsOf(termsIn),
		},
	}
}

func login(ctx context.Context, call *engine.Call, in *conclavev1.KubernetesLoginRequest) (*conclavev1.KubernetesEmpty, error) {
	l, err := recognise(ctx, call, in.Role, in.Jwt)
	if err != nil {
		return nil, err
	}
	call.Login = l
	return new(conclavev1.KubernetesEmpty), nil
}

func loadConfig(tx engine.Tx) (*conclavev1.KubernetesConfig, error) {
	config, ok, err := engine.Load(tx, configPath, new(conclavev1.KubernetesConfig))
	if err == nil && !ok {
		err = fault.New(fault.Precondition, "the auth method is not configured; an operator must write its config endpoint")
	}
	return config, err
}

func recognise(ctx context.Context, call *engine.Call, name, token string) (*engine.Login, error) {
	config, err := loadConfig(call.Tx)
	if err != nil {
		return nil, err
	}
	if err := engine.CheckItemName(name); err != nil {
		return nil, err
	}
	role, known, err := roles.Find(call.Tx, name)
	if err != nil {
		return nil, err
	}
	audience, err := plausible(token, call.Now)
	if err != nil {
		return nil, err
	}
	if known {
		audience = role.Audience
	}
	who, err := engine.Ask(ctx, call, "review", func(ctx context.Context) (*account, error) { return review(ctx, config, audience, token) })
	if err != nil {
		return nil, err
	}
	if !known { // that is for those whose token is good
		return nil, fault.New(fault.Unauthenticated, "invalid role name: there is no such role")
	}
	return grant(role, name, who)
}

func grant(role *conclavev1.KubernetesRole, name string, who *account) (*engine.Login, error) {
	// An API that knows nothing of audiences answers without any.
	if role.Audience != "" && !slices.Contains(who.audiences, role.Audience) {
		return nil, errToken
	}
	if !among(role.BoundServiceAccountNames, who.name) {
		return nil, fault.New(fault.Unauthenticated, "the role does not allow this service account (bound_service_account_names)")
	}
	if !among(role.BoundServiceAccountNamespaces, who.namespace) {
		return nil, fault.New(fault.Unauthenticated, "the role does not allow this Kubernetes namespace (bound_service_account_namespaces)")
	}
	l := auth.Grant(role)
	l.Role, l.Name = rolePrefix+name, auth.Display(who.namespace+"/"+who.name)
	if l.Alias = who.uid; role.AliasNameSource == "serviceaccount_name" {
		l.Alias = who.namespace + "/" + who.name
	}
	l.CaseSensitive = true
	l.Metadata = map[string]string{
		"role": name, "service_account_name": who.name, "service_account_namespace": who.namespace, "service_account_uid": who.uid,
	}
	return l, nil
}

// among reports whether a list has a name, or a pattern that it fits.
func among(list []string, name string) bool {
	for _, pattern := range list {
		if engine.Glob(pattern, name) {
			return true
		}
	}
	return false
}

// configForm has the fields that Vault's clients look for, and no secret.
func configForm(fields map[string]any) {
	delete(fields, "token_reviewer_jwt")
	fields["disable_iss_validation"], fields["use_annotations_as_alias_metadata"] = fields["disable_iss_validation"] != false, false
}

func readConfig(_ context.Context, call *engine.Call, _ *conclavev1.KubernetesRequest) (*conclavev1.KubernetesConfig, error) {
	config, ok, err := engine.Load(call.Tx, configPath, new(conclavev1.KubernetesConfig))
	if err == nil && !ok {
		err = fault.New(fault.NotFound, "the auth method is not configured")
	}
	if err != nil {
		return nil, err
	}
	config.TokenReviewerJwtSet, config.TokenReviewerJwt = config.TokenReviewerJwt != "", ""
	return config, nil
}

func writeConfig(_ context.Context, call *engine.Call, in *conclavev1.KubernetesConfig) (*conclavev1.KubernetesEmpty, error) {
	if err := engine.CheckLoopback(call, in.AllowLoopback); err != nil {
		return nil, err
	}
	if err := (outbound.Terms{CA: in.KubernetesCaCert, Loopback: in.AllowLoopback}).Check(in.KubernetesHost); err != nil {
		return nil, err
	}
	if in.TokenReviewerJwtSet {
		return nil, fault.New(fault.Invalid, "token_reviewer_jwt_set is read-only")
	}
	if in.Issuer != "" || len(in.PemKeys) > 0 || in.DisableIssValidation != nil && !*in.DisableIssValidation {
		call.Warn("issuer, disable_iss_validation and pem_keys have no effect: the Kubernetes API verifies the issuer and signature of each token")
	}
	return new(conclavev1.KubernetesEmpty), engine.Store(call.Tx, configPath, in)
}

func checkRole(_ context.Context, call *engine.Call, r, _ *conclavev1.KubernetesRole) error {
	names, namespaces := r.BoundServiceAccountNames, r.BoundServiceAccountNamespaces
	switch {
	case len(names) == 0 || len(namespaces) == 0:
		return fault.New(fault.Invalid, `a role requires bound_service_account_names and bound_service_account_namespaces; "*" matches all`)
	case r.AliasNameSource != "serviceaccount_uid" && r.AliasNameSource != "serviceaccount_name":
		return fault.New(fault.Invalid, `alias_name_source must be "serviceaccount_uid" or "serviceaccount_name"`)
	}
	if admitsEveryPod(r) {
		call.Warn("Every pod in the Kubernetes cluster can log in with this role; limit its policies with templates")
	}
	return auth.CheckTerms(r)
}

// admitsEveryPod relies on the empty name matching only a pattern of nothing but stars.
func admitsEveryPod(r *conclavev1.KubernetesRole) bool {
	return among(r.BoundServiceAccountNames, "") && among(r.BoundServiceAccountNamespaces, "")
}

func suggest(tx engine.Tx) (all []engine.Suggestion, err error) {
	for _, name := range roles.Names(tx) {
		r, err := roles.Get(tx, name)
		if err != nil {
			return nil, err
		}
		if admitsEveryPod(r) {
			all = append(all, engine.Suggestion{Path: "role/" + name, Detail: "lets every pod log in", Fix: "bound_service_account_namespaces=NAMESPACES"})
		}
	}
	return all, nil
}

func termsIn(r *conclavev1.KubernetesRole) auth.Terms { return r }
