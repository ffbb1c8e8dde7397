package secretsync

import (
	"context"
	"net/url"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/idtoken"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination"
	toaws "github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/aws"
	toazure "github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/azure"
	toinfisical "github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/infisical"
)

// kinds are the stores that a sync can write to.
var kinds = map[string]*destination.Kind{"aws": toaws.Kind, "azure": toazure.Kind, "infisical": toinfisical.Kind}

func (y Sync) kind() *destination.Kind { return kinds[y.Settings.Destination.Store] }

// Location is the region, key vault or project environment.
func (y Sync) Location() string {
	location, _ := y.kind().Locate(y.Settings.Destination) // the write has validated it
	return location
}

// TokenFile is a federated token on the node. A request never names a file, because its contents
// would be sent to an address of the caller's choice.
type TokenFile struct {
	Path string
	// Hosts are those that the settings of a sync may name.
	Hosts []string
}

// hostsOf returns the hosts that the author has chosen.
func hostsOf(d *conclavev1.SyncDestination) (hosts []string) {
	for _, address := range []string{d.Url, d.LoginUrl} {
		if u, err := url.Parse(address); err == nil && address != "" {
			hosts = append(hosts, u.Host)
		}
	}
	return hosts
}

// client is the end of the subject of identity tokens. With the hosts in it, a caller who redirects
// the sync receives a token that the real store does not trust.
func (y Sync) client() string {
	return strings.Join(append([]string{"sync:" + y.Name}, hostsOf(y.Settings.Destination)...), "@")
}

func (s *Store) tokenFile(d *conclavev1.SyncDestination) (path string, err error) {
	file, ok := s.TokenFiles[d.TokenFile]
	if !ok {
		return "", fault.New(fault.Precondition, "token_file must be the name of a sync_token_file block in the configuration of every node")
	}
	for _, host := range hostsOf(d) {
		if !slices.Contains(file.Hosts, host) {
			return "", fault.New(fault.Precondition, "the hosts of the sync_token_file block %q do not include %s", d.TokenFile, host)
		}
	}
	return file.Path, nil
}

// link is an open destination.
type link struct {
	destination.Store
	connection *destination.Connection
}

// readPatiently is Read with retries of transient errors.
func (l link) readPatiently(ctx context.Context, name, known string) (remote *destination.Remote, err error) {
	err = cloud.Retry(ctx, func() (err error) {
		remote, err = l.Read(ctx, name, known)
		return err
	})
	return remote, err
}

// connect sends no request. The keys must not be held during requests.
func (s *Store) connect(namespace string, y Sync) (link, error) {
	c := &destination.Connection{SyncDestination: y.Settings.Destination}
	switch {
	case c.IdentityToken:
		c.Federated = func(context.Context) (signed string, err error) {
			err = s.readIn(namespace, func(in *state.View) (err error) {
				signed, err = idtoken.FederationToken(in, s.Host.Node().Now(), y.client(), y.kind().Audience)
				return err
			})
			return signed, err
		}
	case c.TokenFile != "":
		c.Federated = func(context.Context) (string, error) {
			path, err := s.tokenFile(c.SyncDestination)
			if err != nil {
				return "", err
			}
			return cloud.ReadToken(path)
		}
	}
	store, err := y.kind().Open(c)
	return link{store, c}, err
}

func (s *Store) readIn(namespace string, do func(*state.View) error) error {
	return domain.Read(s.Host, func(root *state.View) error {
		in, open := root.In(namespace)
		if !open {
			return state.ErrSealed
		}
		return do(in)
	})
}
