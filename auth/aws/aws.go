// Package aws is the auth method for IAM users and roles. A client signs a request for
// sts:GetCallerIdentity, and the method sends it to STS, which says whose signature it has.
package aws

import (
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/awsaccount"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	clientPath    = "config/client"
	identityPath  = "config/identity"
	accountPrefix = "config/sts/"
	rolePrefix    = "role/"
	// roleIDPrefix has the name of the role that last had each role ID.
	roleIDPrefix = engine.Private + "role-id/"
)

type (
	config = conclavev1.AWSAuthConfig
	role   = conclavev1.AWSAuthRole
)

// Engine returns the method.
func Engine() engine.Engine { return New(awsaccount.Internet) }

type method struct{ network awsaccount.Network }

// New returns the method on another network.
func New(network awsaccount.Network) engine.Engine {
	m := &method{network}
	login := engine.Handle(engine.Write, "login", "log in with a signed STS request", m.login).LoggingIn()
	login.Anonymous = true
	return engine.Engine{
		Type: "aws", Summary: "authenticates AWS workloads with their IAM identity",
		Records:  engine.Declare(engine.RestoreWithCluster, "config/*", rolePrefix+"*", roleIDPrefix+"*"),
		Routes:   engine.Administering(impact.Either, slices.Concat([]engine.Route{login}, configRoutes(), accounts.Routes().All(), m.roleRoutes())...),
		Importer: &engine.Importer{Probe: m.probe},
		Auth: engine.Auth{
			Authenticate: m.recognize,
			Roles:        &engine.Roles{Prefix: rolePrefix, Metadata: "role", AnyCase: true, Detach: auth.DetachOf(termsIn)},
			Terms:        auth.TermsOf(termsIn),
		},
	}
}

func invalid(format string, args ...any) error { return fault.New(fault.Invalid, format, args...) }

func rejected(format string, args ...any) error {
	return fault.New(fault.Unauthenticated, format, args...)
}

func termsIn(r *role) auth.Terms { return r }
