// Command oauth-rotator is a rotator webhook for the client secrets of Microsoft Entra ID
// applications. The previous secret stays valid until Conclave's grace period is over.
//
// Its configuration is in the environment:
//
//	WEBHOOK_KEY          the signing key that "conclave webhook create" has printed
//	ENTRA_TENANT         the ID of the tenant
//	ENTRA_CLIENT_ID      the service's own application, with Application.ReadWrite.OwnedBy
//	ENTRA_CLIENT_SECRET  its secret
//	ROTATED              the secrets that it may rotate: PATH=CLIENT_ID,PATH=CLIENT_ID
//	LISTEN               its address, such as :8443
//	TLS_CERT, TLS_KEY    the files of its certificate
package main

import (
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"time"
)

func main() {
	logger := slog.New(slog.NewTextHandler(os.Stderr, nil))
	logger.Error("the service has stopped", "cause", serve(logger))
	os.Exit(1)
}

func serve(logger *slog.Logger) error {
	for _, name := range []string{"WEBHOOK_KEY", "ENTRA_TENANT", "ENTRA_CLIENT_ID", "ENTRA_CLIENT_SECRET", "ROTATED", "LISTEN", "TLS_CERT", "TLS_KEY"} {
		if os.Getenv(name) == "" {
			return fmt.Errorf("set %s", name)
		}
	}
	key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(os.Getenv("WEBHOOK_KEY"), "whsec_"))
	if err != nil {
		return errors.New("WEBHOOK_KEY is not a signing key")
	}
	clients := map[string]string{}
	for pair := range strings.SplitSeq(os.Getenv("ROTATED"), ",") {
		path, id, ok := strings.Cut(pair, "=")
		if !ok {
			return errors.New("ROTATED must be a list of PATH=CLIENT_ID")
		}
		clients[path] = id
	}
	provider := &entra{
		tokenURL: "https://login.microsoftonline.com/" + os.Getenv("ENTRA_TENANT") + "/oauth2/v2.0/token", graphURL: "https://graph.microsoft.com",
		id: os.Getenv("ENTRA_CLIENT_ID"), secret: os.Getenv("ENTRA_CLIENT_SECRET"),
	}
	server := &http.Server{Addr: os.Getenv("LISTEN"), Handler: newRotator(key, clients, provider, logger), ReadTimeout: 10 * time.Second}
	return server.ListenAndServeTLS(os.Getenv("TLS_CERT"), os.Getenv("TLS_KEY"))
}
