package operator

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// shownExpirations is how many the status shows of those that need an operator.
const shownExpirations = 5

type expirationsView struct {
	Expirations []expirationView `json:"expirations,omitempty"`
	NotCovered  []string         `json:"not_covered,omitempty"`
}

type expirationView struct {
	Kind    string    `json:"kind"`
	Name    string    `json:"name,omitempty"`
	Node    string    `json:"node,omitempty"`
	Expires time.Time `json:"expires"`
	Action  string    `json:"action,omitempty"`
}

func (e expirationView) String() string {
	what := cmp.Or(map[string]string{
		"operator":         "operator certificate of " + e.Name,
		"ca":               "cluster CA",
		"issuer":           "issuer in " + e.Name,
		"http-certificate": "HTTP certificate on " + e.Node,
		"seal":             "credential of the seal " + e.Name + " on " + e.Node,
	}[e.Kind], e.Kind+" "+e.Name)
	if e.Action == "" {
		what += " (renewed automatically)"
	}
	return cli.FormatTime(e.Expires) + "  " + cli.Printable(what)
}

// readExpirations does not fail, because the rest of the status is useful without them.
func readExpirations(c *cobra.Command, cluster *client.Client) (v expirationsView) {
	ctx, cancel := context.WithTimeout(c.Context(), 5*time.Second)
	defer cancel()
	err := cli.Request(ctx, cluster, "read", "sys/expirations", nil, &v)
	if err != nil {
		v.NotCovered = []string{"sys/expirations: " + strings.SplitN(err.Error(), "\n", 2)[0]}
	}
	return v
}

// nextExpirations omits node certificates, which would always be first. Of the renewed tokens of a
// seal, it shows the first.
func (v expirationsView) nextExpirations() (facts cli.Facts) {
	manual, renewed := 0, map[string]bool{}
	for _, e := range v.Expirations {
		shown := e.Kind == "seal" && !renewed[e.Name]
		if e.Action != "" {
			manual++
			shown = manual <= shownExpirations
		} else {
			renewed[e.Name] = true
		}
		if shown {
			facts = append(facts, [2]string{"Expires", e.String()})
		}
	}
	if more := manual - shownExpirations; more > 0 {
		facts = append(facts, [2]string{"Expires", fmt.Sprintf("later: %d more, see -o json", more)})
	}
	for _, what := range v.NotCovered {
		facts = append(facts, [2]string{"Expires", "unknown for " + what})
	}
	return facts
}
