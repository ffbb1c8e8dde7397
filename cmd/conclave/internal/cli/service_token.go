package cli

import (
	"errors"
	"os"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// tokenWarning is how long before the expiration of a service token "run" warns of it.
const tokenWarning = 14 * 24 * time.Hour

// ServiceTokenWarning returns "" unless the token in CONCLAVE_SERVICE expires soon.
func ServiceTokenWarning(config client.Config) string {
	if s := config.Service; s != nil && time.Until(s.Expires) > 0 && time.Until(s.Expires) < tokenWarning {
		return "the token in CONCLAVE_SERVICE expires at " + FormatTime(s.Expires) + "; replace it with `" + advice.ForApp(s.App).Command("env token create --name LABEL") + "`"
	}
	return ""
}

// explainServiceToken gives the cause if the cluster has rejected the token in CONCLAVE_SERVICE.
func explainServiceToken(err error) error {
	if !errors.Is(err, client.ErrUnauthenticated) || os.Getenv("CONCLAVE_SERVICE") == "" {
		return err
	}
	config, _ := client.FromEnvironment() // it has worked before
	if config.Token == "" {
		return err
	}
	cause := "has been revoked, or has expired"
	if expires := config.Service.Expires; time.Now().Before(expires) {
		cause = "has been revoked, or the cluster was restored without it"
	} else if !expires.IsZero() {
		cause = "expired at " + FormatTime(expires)
	}
	return &client.Error{Reason: client.ErrUnauthenticated, Message: "the token in CONCLAVE_SERVICE " + cause + "; a team admin creates another with `" + advice.ForApp(config.Service.App).Command("env token create --name LABEL") + "`"}
}
