// Package awssession enables the AWS Secrets Manager API for a namespace, and issues the
// credentials that its clients sign with. transport/awsapi implements the protocol
// (docs/internals/design/access.md#aws-sessions).
package awssession

import (
	"context"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The paths that the edge calls.
const (
	CredentialsPath = "sys/aws-api/credentials"
	CallerPath      = "sys/aws-api/caller"
)

const configPath = "core/aws-api"

var errDisabled = fault.New(fault.Precondition,
	"the AWS Secrets Manager API is not enabled in this namespace; an operator can run 'conclave aws-api enable'")

// Store is the domain. Make it with New.
type Store struct {
	// Requests counts requests by action and error code.
	Requests *prometheus.CounterVec

	host   domain.Host
	mounts *mount.Router
	logins state.Cache[LoginID, int64, string]
}

// New returns a store.
func New(host domain.Host, mounts *mount.Router) *Store {
	requests := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "conclave_aws_api_requests_total", Help: "number of requests to the AWS Secrets Manager API, by action and result (ok or the error code)",
	}, []string{"action", "result"})
	requests.WithLabelValues("GetSecretValue", "ok")
	return &Store{Requests: requests, host: host, mounts: mounts}
}

// Domain has the routes below sys/aws-api/.
func (s *Store) Domain() domain.Domain {
	enable := engine.Handle(engine.Write, "aws-api/config", "enable the AWS Secrets Manager API", s.writeConfig)
	disable := engine.Handle(engine.Delete, "aws-api/config", "disable the AWS Secrets Manager API", deleteConfig)
	enable.Sudo, disable.Sudo = true, true
	// These grant nothing that the caller's token does not.
	credentials := engine.Handle(engine.Write, "aws-api/credentials", "exchange the caller's token for AWS-style credentials", issue).AsReadOnly().Issuing()
	caller := engine.Handle(engine.Read, "aws-api/caller", "read the identity that GetCallerIdentity reports", describeCaller)
	credentials.Open, caller.Open = true, true
	return domain.Domain{
		Metrics: s.Requests,
		Records: engine.Declare(engine.RestoreWithCluster, configPath),
		Keep:    s.logins.Keep,
		Sys: engine.Administering(impact.Either,
			engine.Handle(engine.Read, "aws-api/config", "read the settings of the AWS Secrets Manager API", s.readConfig), enable, disable, credentials, caller,
		),
	}
}

func configOf(tx *state.Tx) (*conclavev1.AwsApiConfig, error) {
	config, err := state.Read(tx, configPath, new(conclavev1.AwsApiConfig))
	if err == nil && config.KvMount == "" {
		return nil, errDisabled
	}
	return config, err
}

func (s *Store) readConfig(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.AwsApiConfig, error) {
	tx := state.Whole(call.Tx)
	config, err := configOf(tx)
	if err == nil && s.checkMounts(tx.View, config) != nil {
		call.Warn("The KV mount or the auth method was moved or disabled; run 'conclave aws-api enable' again")
	}
	if err == errDisabled {
		err = fault.New(fault.NotFound, "%s", err)
	}
	return config, err
}

func (s *Store) writeConfig(_ context.Context, call *engine.Call, in *conclavev1.AwsApiConfig) (*conclavev1.Nothing, error) {
	tx := state.Whole(call.Tx)
	config := &conclavev1.AwsApiConfig{KvMount: strings.Trim(in.KvMount, "/"), AuthMethod: strings.TrimPrefix(strings.Trim(in.AuthMethod, "/"), mount.Auth)}
	if err := s.checkMounts(tx.View, config); err != nil {
		return nil, err
	}
	return new(conclavev1.Nothing), state.Write(tx, configPath, config, 0)
}

func (s *Store) checkMounts(v *state.View, config *conclavev1.AwsApiConfig) error {
	switch {
	case !s.isMounted(v, config.KvMount, "kv"):
		return fault.New(fault.Invalid, "kv_mount must be the path of a versioned KV mount; see 'conclave mount list'")
	case config.AuthMethod != "" && !s.isMounted(v, mount.Auth+config.AuthMethod, "jwt", "oidc", "kubernetes"):
		return fault.New(fault.Invalid, "auth_method must be the path of a JWT or Kubernetes auth method; see 'conclave auth list'")
	}
	return nil
}

func (s *Store) isMounted(v *state.View, path string, types ...string) bool {
	m, rest := s.mounts.Of(v, path)
	return m != nil && rest == "" && slices.Contains(types, m.Engine.Type)
}

func deleteConfig(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	tx := state.Whole(call.Tx)
	enabled, err := Enabled(tx)
	if enabled {
		tx.Delete(configPath)
	}
	return new(conclavev1.Nothing), err
}

// Enabled reports whether the namespace serves the API.
func Enabled(tx *state.Tx) (bool, error) {
	_, enabled, err := tx.Get(configPath)
	return enabled, err
}
