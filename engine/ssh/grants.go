package ssh

import (
	"strings"

	"github.com/conclave-secrets/conclave/engine"
)

// grants counts every role as a use of every issuer, because a role can follow the default issuer.
func grants(_ engine.Tx, name string, _ engine.Grants) (g engine.Grants, err error) {
	switch prefix, role, _ := strings.Cut(name, "/"); prefix + "/" {
	case rolePrefix:
		g.Use = engine.Permissions(engine.Write, "sign/"+role, "issue/"+role, credsPrefix+role)
		g.Change = engine.WriteOrDelete(name)
	case issuerPrefix:
		g.Use = engine.Permissions(engine.Write, "sign/"+engine.AnySegment, "issue/"+engine.AnySegment)
		g.Change = append(engine.WriteOrDelete(name), engine.WriteOrDelete("config/ca")...)
		g.Shared = true
	}
	return g, nil
}
