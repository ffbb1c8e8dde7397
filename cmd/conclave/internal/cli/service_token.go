package cli

import (
	"errors"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/reference"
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
func explainServiceToken(c *cobra.Command, err error) error {
	isRejected := errors.Is(err, client.ErrUnauthenticated) || exceedsServiceToken(c, err)
	if !isRejected || os.Getenv("CONCLAVE_SERVICE") == "" {
		return err
	}
	config, _ := client.FromEnvironment() // it has worked before
	if config.Token == "" {
		return err
	}
	if errors.Is(err, client.ErrDenied) {
		own := path.Dir(config.Service.App) + " (" + path.Base(config.Service.App) + ")"
		return &client.Error{Reason: client.ErrDenied, Message: denial + ": the token in CONCLAVE_SERVICE only reads " + own + "; for this, unset that variable, and log in as a person"}
	}
	cause := "has been revoked, or has expired"
	if expires := config.Service.Expires; time.Now().Before(expires) {
		cause = "has been revoked, or the cluster was restored without it"
	} else if !expires.IsZero() {
		cause = "expired at " + FormatTime(expires)
	}
	return &client.Error{Reason: client.ErrUnauthenticated, Message: "the token in CONCLAVE_SERVICE " + cause + "; a team admin creates another with `" + advice.ForApp(config.Service.App).Command("env token create --name LABEL") + "`"}
}

// exceedsServiceToken reports whether a policy has denied a command for services or teams. A denied
// target of a reference has another cause.
func exceedsServiceToken(c *cobra.Command, err error) bool {
	group, _, _ := strings.Cut(Path(c), " ")
	selectsService := group == "run" && slices.ContainsFunc([]string{"env", "service"}, c.Flags().Changed)
	isByPolicy := errors.Is(err, client.ErrDenied) && strings.Contains(err.Error(), "policy") && !errors.As(err, new(*reference.Error))
	return isByPolicy && (group == "env" || group == "team" || selectsService)
}
