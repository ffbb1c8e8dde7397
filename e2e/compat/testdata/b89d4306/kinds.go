// Kinds is built with the source of a release, and prints the kinds of records that it declares.
package main

import (
	"encoding/json"
	"log"
	"os"
	_ "unsafe" // for go:linkname: a release cannot export its lists afterward

	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/engine"
	_ "github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/server/features"
)

//go:linkname engines github.com/conclave-secrets/conclave/server.engines
var engines func() []engine.Engine

//go:linkname methods github.com/conclave-secrets/conclave/server.methods
var methods func() []engine.Engine

func main() {
	patterns := map[string][]string{}
	add := func(owner string, kinds engine.Kinds) {
		for _, k := range kinds {
			patterns[owner] = append(patterns[owner], k.Pattern)
		}
	}
	add("core", core.New(core.Config{Features: features.Config{}.Build}).Kinds())
	for _, e := range engines() {
		add(e.Type, e.Records)
	}
	for _, e := range methods() {
		add("auth/"+e.Type, e.Records)
	}
	if err := json.NewEncoder(os.Stdout).Encode(patterns); err != nil {
		log.Fatal(err)
	}
}
