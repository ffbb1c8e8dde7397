//go:build linux

package web_test

import (
	"fmt"
	"strings"
	"testing"
)

// Every class described one credential, so a mount that requires a class rejected a .env file.
func TestImportIntoAMountThatRequiresAClass(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	v, file := w.asRoot(), "PORT=3000\nDB_PASSWORD=made-up\nEMPTY="
	classOf := func(name string) string {
		about, err := w.operator.KV("secret").Describe(t.Context(), name)
		w.check(err)
		return string(about.Metadata.Class)
	}
	v.get("secrets/import?path=secret/before").submit("Import", "file", file).shows("Saved version 1")
	w.write("sys/labels/secret", fields{"required": []string{"class", "owner"}})
	v.get("secrets/import?path=secret/before").submit("Import", "file", "A=1", "options", "Update an existing secret").shows("Saved version 2")
	w.expect(classOf("before"), "")

	v.get("secrets/new?path=secret/single").submit("Create secret", "Name of the new field", "a", "Value of the new field", "x").
		shows("Use password for a password, or variables")

	form := v.get("secrets/import?path=secret/env").hides("conclave import env") // it replaces all fields
	form.submit("Import", "file", "K=ENC[AES256_GCM,data:a]", "owner", "shop").shows("Nothing was imported", "encrypted with sops")
	form.submit("Import", "file", file).shows("missing: owner")
	form.submit("Import", "file", file, "owner", "shop").shows("Saved version 1")
	w.expect(classOf("env"), "variables")
	w.expect(w.secret("env"), fields{"PORT": "3000", "DB_PASSWORD": "made-up", "EMPTY": ""})
}

// The error named a byte of JSON.
func TestImportOfTooManyVariables(t *testing.T) {
	t.Parallel()
	var file strings.Builder
	for i := range 10_001 {
		fmt.Fprintf(&file, "V%d=1\n", i)
	}
	newWorld(t, 1).asRoot().get("secrets/import?path=secret/many").submit("Import", "file", file.String()).shows("has more than the 10000 variables that a secret holds")
}
