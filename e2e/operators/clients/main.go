// Command clients calls the Vault client packages of External Secrets and cert-manager, as their
// operators would for the manifests that it reads from standard input. It prints a JSON object.
//
//	clients external-secrets CA_FILE
//	clients cert-manager CSR_FILE
//
// KUBECONFIG names the server that issues service account tokens.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"strings"

	"sigs.k8s.io/yaml"
)

type manifests []string

func main() {
	text, err := io.ReadAll(os.Stdin)
	check(err)
	argument, err := os.ReadFile(os.Args[2])
	check(err)
	run := map[string]func(context.Context, manifests, []byte) map[string]string{"external-secrets": externalSecrets, "cert-manager": certManager}
	check(json.NewEncoder(os.Stdout).Encode(run[os.Args[1]](context.Background(), strings.Split(string(text), "\n---\n"), argument)))
}

// read decodes the manifest of a kind, and rejects fields that the operator does not know.
func (all manifests) read(kind string, into any) {
	for _, text := range all {
		if strings.Contains(text, "\nkind: "+kind+"\n") {
			check(yaml.UnmarshalStrict([]byte(text), into))
			return
		}
	}
	check(fmt.Errorf("no manifest has the kind %s", kind))
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
