package database

import (
	"regexp"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxStatements bounds the text of a role, because each lease stores a part of it.
const maxStatements = 16 << 10

// normalize prepares statements for storage. They are stored as written, so that they read back
// unchanged.
func normalize(all ...*[]string) error {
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
		*texts = kept
	}
	return nil
}

// checkNamesAccount rejects rotation statements that would change another account than that of the
// static role. Without any name, that is the account of the connection.
func checkNamesAccount(r *conclavev1.DatabaseStaticRole) error {
	text := strings.Join(driver.Expand(r.RotationStatements), "\n")
	switch {
	case text == "" || strings.Contains(text, "{{name}}") || strings.Contains(text, "{{username}}"):
		return nil
	case r.AlternateUsername != "":
		return fault.New(fault.Invalid, "rotation_statements must contain {{name}} if the role has an alternate_username")
	}
	word := regexp.MustCompile(`(?i)(^|[^\pL\pN_{])` + regexp.QuoteMeta(r.Username) + `($|[^\pL\pN_}])`)
	if !word.MatchString(text) {
		return fault.New(fault.Invalid, "rotation_statements must contain {{name}} or the username of the role")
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
