package transit

import (
	"strings"

	"github.com/conclave-secrets/conclave/engine"
)

// grants counts only the exports that the key allows, and not that of its public part.
func grants(tx engine.Tx, record string, g engine.Grants) (engine.Grants, error) {
	k, err := inventoried(&engine.Call{Path: record, Tx: tx})
	if k == nil {
		return engine.Grants{}, err
	}
	if g.Read = nil; !k.Exportable {
		return g, nil
	}
	name := strings.TrimPrefix(record, keyPrefix)
	for _, endpoint := range []string{"export/encryption-key/", "export/signing-key/", "export/hmac-key/", "byok-export/" + engine.AnySegment + "/"} {
		g.Read = append(g.Read, engine.Permissions(engine.Read, endpoint+name, endpoint+name+"/"+engine.AnySegment)...)
	}
	if k.AllowPlaintextBackup {
		g.Read = append(g.Read, engine.Permission{Verb: engine.Read, Path: "backup/" + name})
	}
	return g, nil
}
