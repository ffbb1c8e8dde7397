package transit

import (
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
)

func grants(tx engine.Tx, record string) (g engine.Grants, err error) {
	k, err := inventoried(&engine.Call{Path: record, Tx: tx})
	if k == nil {
		return g, err
	}
	name := strings.TrimPrefix(record, keyPrefix)
	withSuffix := func(verb engine.Verb, endpoint string) []engine.Permission {
		return engine.Permissions(verb, endpoint+"/"+name, endpoint+"/"+name+"/"+engine.AnySegment)
	}
	if k.Exportable {
		for _, endpoint := range []string{"export/encryption-key", "export/signing-key", "export/hmac-key", "byok-export/" + engine.AnySegment} {
			g.Read = append(g.Read, withSuffix(engine.Read, endpoint)...)
		}
		if k.AllowPlaintextBackup {
			g.Read = append(g.Read, engine.Permission{Verb: engine.Read, Path: "backup/" + name})
		}
	}
	g.Use = slices.Concat(
		engine.Permissions(engine.Write, "encrypt/"+name, "decrypt/"+name, "rewrap/"+name, record+"/csr"),
		engine.Permissions(engine.Write, "datakey/plaintext/"+name, "datakey/wrapped/"+name),
		withSuffix(engine.Write, "sign"), withSuffix(engine.Write, "hmac"),
	)
	g.Change = append(
		engine.Permissions(engine.Write, record+"/config", record+"/trim", record+"/import_version", "restore/"+name),
		engine.Permission{Verb: engine.Delete, Path: record},
	)
	g.Relabel = engine.Permissions(engine.Write, record+"/config")
	return g, nil
}
