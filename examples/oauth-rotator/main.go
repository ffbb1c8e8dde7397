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
	"log"
	"net/http"
	"os"
	"strings"
	"time"
)

func main() {
	key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(required("WEBHOOK_KEY"), "whsec_"))
	if err != nil {
		log.Fatal("WEBHOOK_KEY is not a signing key")
	}
	clients := map[string]string{}
	for pair := range strings.SplitSeq(required("ROTATED"), ",") {
		path, id, ok := strings.Cut(pair, "=")
		if !ok {
			log.Fatal("ROTATED must be a list of PATH=CLIENT_ID")
		}
		clients[path] = id
	}
	provider := &entra{
		tokenURL: "https://login.microsoftonline.com/" + required("ENTRA_TENANT") + "/oauth2/v2.0/token", graphURL: "https://graph.microsoft.com",
		id: required("ENTRA_CLIENT_ID"), secret: required("ENTRA_CLIENT_SECRET"),
	}
	server := &http.Server{Addr: required("LISTEN"), Handler: newRotator(key, clients, provider), ReadTimeout: 10 * time.Second}
	log.Fatal(server.ListenAndServeTLS(required("TLS_CERT"), required("TLS_KEY")))
}

func required(name string) string {
	value := os.Getenv(name)
	if value == "" {
		log.Fatalf("set %s", name)
	}
	return value
}
