// Package mongodb manages the users of MongoDB servers. See
// docs/internals/design/secrets.md#mongodb.
package mongodb

import (
	"cmp"
	"encoding/json"
	"io"
	"strings"

	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const admin = "admin"

// Driver returns the driver of MongoDB.
func Driver() *driver.Driver {
	return &driver.Driver{
		Names:         []string{"mongodb", "mongodb-database-plugin"},
		UserName:      `{{ printf "v-%s-%s-%s-%s" (.DisplayName | truncate 15) (.RoleName | truncate 15) (random 20) (unix_time) | replace "." "-" | truncate 100 }}`,
		MaxName:       256,
		KeepsSessions: true, IgnoresRotation: true,
		Check: recipients, OmitsTLS: omitsTLS, Details: details, CheckStatements: checkStatements, Open: open,
	}
}

// statement names the database that stores a user, and the user's roles.
type statement struct {
	DB    string
	Roles []struct{ Role, DB string }
}

// checkStatements ignores the statements that never run, because Vault's configurations have them.
func checkStatements(s *driver.Statements) (err error) {
	if len(s.Creation) > 0 {
		_, err = creationOf(s.Creation)
	}
	return err
}

var errCreation = fault.New(fault.Invalid, `creation_statements must be one JSON object with "roles", an optional "db" and no other keys or placeholders, `+
	`such as {"db": "admin", "roles": [{"role": "read", "db": "shop"}]}`)

func creationOf(texts []string) (*statement, error) {
	s := new(statement)
	if !decode(texts, s) || len(s.Roles) == 0 {
		return nil, errCreation
	}
	s.DB = cmp.Or(s.DB, admin)
	for i, r := range s.Roles {
		if r.Role == "" || strings.Contains(s.DB+r.Role+r.DB, "{{") {
			return nil, errCreation
		}
		s.Roles[i].DB = cmp.Or(r.DB, s.DB)
	}
	return s, nil
}

// decode reads exactly one JSON object. An unknown key is an error, because it could be a
// restriction.
func decode(texts []string, into any) bool {
	d := json.NewDecoder(strings.NewReader(strings.Join(driver.Expand(texts), "\n")))
	d.DisallowUnknownFields()
	return d.Decode(into) == nil && d.Decode(new(any)) == io.EOF
}
