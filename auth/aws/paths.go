package aws

import (
	"context"
	"sync"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
)

// maxKnownRoles is twice as many as an account can have.
const maxKnownRoles = 10_000

// knownRoles has IAM roles by their unique IDs. The name and path of a role cannot change and its
// ID is never reused, so an entry is never outdated.
type knownRoles struct {
	mu   sync.Mutex
	byID map[string]aws.Principal
}

func (k *knownRoles) get(id string) aws.Principal {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.byID[id]
}

func (k *knownRoles) add(p aws.Principal) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.byID == nil || len(k.byID) >= maxKnownRoles {
		k.byID = map[string]aws.Principal{}
	}
	k.byID[p.ID] = p
}

// roleOf returns the IAM role that has the name in a session's ARN, with its path.
func (m *method) roleOf(ctx context.Context, call *engine.Call, session aws.Principal) (aws.Principal, error) {
	known, err := engine.Derived(call, clientPath, func() (*knownRoles, error) { return new(knownRoles), nil })
	if err != nil {
		return aws.Principal{}, err
	}
	if p := known.get(uniqueID(session)); samePrincipal(p.ARN, session.ARN) {
		return p, nil
	}
	found, err := m.lookUp(ctx, call, session.Canonical())
	if err != nil {
		return aws.Principal{}, err
	}
	known.add(found[0])
	return found[0], nil
}
