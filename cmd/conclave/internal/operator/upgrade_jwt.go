package operator

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/sharedissuer"
)

// findUnboundJWTRoles is one of stepChecks. It finds the roles that admit other customers of a
// shared issuer in 0.7.0.
func findUnboundJWTRoles(ctx context.Context, s *stepSearch) {
	var methods map[string]struct {
		Type string `json:"type"`
	}
	if err := cli.Request(ctx, s.cluster, "read", "sys/auth", nil, &methods); err != nil {
		s.addFailure("the JWT roles", err)
	}
	for _, path := range slices.Sorted(maps.Keys(methods)) {
		if kind := methods[path].Type; kind == "jwt" || kind == "oidc" {
			s.checkJWTRoles(ctx, "auth/"+path)
		}
	}
}

// checkJWTRoles takes the path of an auth method, which ends with a slash.
func (s *stepSearch) checkJWTRoles(ctx context.Context, method string) {
	config, roles := new(conclavev1.JWTConfig), new(conclavev1.NameList)
	err := cli.Request(ctx, s.cluster, "read", method+"config", nil, config)
	if err == nil {
		err = cli.Request(ctx, s.cluster, "list", method+"role", nil, roles)
	}
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		s.addFailure("the roles of "+method, err)
	}
	for _, name := range roles.Keys {
		path, role := method+"role/"+name, new(conclavev1.JWTRole)
		if err := cli.Request(ctx, s.cluster, "read", path, nil, role); err != nil {
			s.addFailure("the role "+path, err)
		} else if problem := cmp.Or(sharedissuer.Of(config, "").Problem(role), sharedissuer.Doubt(config, role)); problem != "" {
			s.add("the role "+path, "its logins can be rejected: "+problem, advice.Command("read %s", path))
		}
	}
}
