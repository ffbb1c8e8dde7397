package database

import (
	"strings"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxStatements bounds the text of a role, because each lease stores a part of it.
const maxStatements = 16 << 10

// normalize prepares statements for storage. They are stored as written, so that they read back
// unchanged, unless a node of format 2 could read them: it expects them expanded.
func normalize(tx engine.Tx, all ...*[]string) error {
	for _, texts := range all {
		var kept []string
		size := 0
		for _, text := range *texts {
			if expanded := driver.Expand([]string{text}); len(expanded) > 0 {
				kept = append(kept, strings.TrimSpace(text))
				size += max(len(strings.Join(expanded, "")), len(text)/2)
			}
		}
		if size > maxStatements {
			return fault.New(fault.Invalid, "statements must not exceed %d bytes in total", maxStatements)
		}
		if *texts = kept; engine.FormatBelow(tx, 3) {
			*texts = driver.Expand(kept)
		}
	}
	return nil
}

// showStatements prepares stored statements for a response: as written over HTTP, and expanded over
// gRPC.
func showStatements(call *engine.Call, all ...*[]string) {
	if call.VaultAPI {
		return
	}
	for _, texts := range all {
		*texts = driver.Expand(*texts)
	}
}
