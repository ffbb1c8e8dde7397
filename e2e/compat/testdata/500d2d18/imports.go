// Imports is built with the source of a release. It reads a JSON list of files, and prints the
// variables that the release imports from each, or null.
package main

import (
	"encoding/json"
	"log"
	"os"

	"github.com/conclave-secrets/conclave/internal/dotenv"
)

func main() {
	var files []string
	if err := json.NewDecoder(os.Stdin).Decode(&files); err != nil {
		log.Fatal(err)
	}
	all := make([]map[string]string, len(files))
	for i, text := range files {
		if values, _, err := dotenv.Import([]byte(text), false); err == nil {
			all[i] = values
		}
	}
	if err := json.NewEncoder(os.Stdout).Encode(all); err != nil {
		log.Fatal(err)
	}
}
