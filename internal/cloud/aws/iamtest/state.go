package iamtest

import (
	"encoding/json"
	"time"

	"github.com/conclave-secrets/conclave/internal/cloud/aws"
)

// saved is the encoded form of an account. Fixtures of releases contain it.
type saved struct {
	Entities map[string]savedEntity
	Keys     []savedKey
}

type savedEntity struct {
	ARN, ID string
	Has     map[string]map[string]string
}

type savedKey struct {
	ID, Secret, Session, Owner, ARN, UserID string
	Issued                                  time.Time
}

// Save returns the users, roles and keys of the account.
func (s *Server) Save() json.RawMessage {
	defer s.lock()()
	all := saved{Entities: map[string]savedEntity{}}
	for name, e := range s.entities {
		all.Entities[name] = savedEntity{e.arn, e.id, e.has}
	}
	for _, k := range s.keys {
		all.Keys = append(all.Keys, savedKey{k.AccessKeyID, k.SecretAccessKey, k.SessionToken, k.owner, k.arn, k.userID, k.issued})
	}
	encoded, _ := json.Marshal(all) // these types always encode
	return encoded
}

// Load replaces the account with one from Save. Admin is not a key of that account.
func (s *Server) Load(encoded json.RawMessage) error {
	var all saved
	if err := json.Unmarshal(encoded, &all); err != nil {
		return err
	}
	defer s.lock()()
	clear(s.entities)
	clear(s.keys)
	for name, e := range all.Entities {
		s.entities[name] = &entity{arn: e.ARN, id: e.ID, has: e.Has}
	}
	for _, k := range all.Keys {
		credentials := aws.Credentials{AccessKeyID: k.ID, SecretAccessKey: k.Secret, SessionToken: k.Session}
		s.keys[k.ID] = &key{Credentials: credentials, owner: k.Owner, arn: k.ARN, userID: k.UserID, issued: k.Issued}
	}
	return nil
}
