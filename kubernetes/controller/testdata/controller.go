// Controller is built with the source of a release. It runs that sync controller against the
// Kubernetes API and the node in its arguments, until it is killed.
package main

import (
	"context"
	"log/slog"
	"net/http"
	"os"

	"github.com/conclave-secrets/conclave/internal/kubeapi"
	"github.com/conclave-secrets/conclave/kubernetes/controller"
)

func main() {
	controller.Run(context.Background(), &controller.Options{
		Kubernetes: &kubeapi.Client{URL: os.Args[1], Transport: http.DefaultTransport, Token: kubeapi.StaticToken("controller")},
		Addresses:  []string{os.Args[2]},
		CA:         func() string { return os.Args[3] },
		Log:        slog.Default(),
	})
}
