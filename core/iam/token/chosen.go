package token

import (
	"time"

	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// A token whose text was chosen has the record of a random one, and below chosenPrefix its keyed
// hash names that record. So a token that gets the text of a revoked one is another token, and
// nothing that ended with the first lives again.
const chosenPrefix = "core/chosen-tokens/"

// choosable texts fit into a header, and cannot be taken for a JWT.
var choosable = lazyregexp.New(`^[!-\-/-~]{1,256}$`)

// isGenerated reports whether a text begins like the tokens that the cluster makes.
func isGenerated(token string) bool {
	return len(token) > 3 && token[:2] == "cv" && token[3] == '_'
}

// RecordOf is where a token is kept, if there is one. Only the root namespace has chosen ones.
func (s *Store) RecordOf(v *state.View, token string) string {
	record := s.path(token)
	if isGenerated(token) {
		return record
	}
	if x := v.Index(chosenPrefix + AccessorOf(record)); x != nil {
		return x.Owner
	}
	if x := v.Index(s.importedPath(VaultDigest(token))); x != nil {
		return x.Owner
	}
	return record
}

func checkChoice(v *state.View, id string, sudo, batch bool) error {
	switch {
	case !sudo:
		return fault.New(fault.Invalid, "root or sudo privileges required to specify token id")
	case v.Namespace() != "":
		return fault.New(fault.Invalid, "a custom token ID is allowed only in the root namespace")
	case batch:
		return fault.New(fault.Invalid, "a batch token cannot have a custom ID")
	case !choosable.MatchString(id) || isGenerated(id):
		return fault.New(fault.Invalid, "a token ID must have at most 256 ASCII characters, no spaces or dots, and no reserved prefix such as cvs_")
	}
	return nil
}

// choose makes a text stand for the token with an accessor.
func (s *Store) choose(tx *state.Tx, now time.Time, id, accessor string) error {
	path := chosenPrefix + AccessorOf(s.path(id))
	former, taken, err := tx.Get(path)
	if err != nil {
		return err
	}
	if taken {
		holder, err := s.Caller(tx.View, former.Index.Owner)
		if err != nil || holder != nil && holder.Stands(tx.View, now) {
			return fault.Wrap(err, fault.Invalid, "cannot create a token with a duplicate ID")
		}
	}
	tx.Put(path, &engine.Record{Index: engine.Index{Owner: Prefix + accessor}})
	return nil
}

// unchosen finds the names of tokens that are gone.
func unchosen(v *state.View, _ time.Time) (found []string) {
	for path, x := range v.Scan(chosenPrefix, "") {
		if v.Index(x.Owner) == nil {
			found = append(found, path)
		}
	}
	return found
}
