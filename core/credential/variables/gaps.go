package variables

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/internal/span"
)

// maxNamed bounds the secrets that one gap names.
const maxNamed = 10

// The causes of gaps. Each continues with the secrets to which it applies.
const (
	gapGone       = "Versions that are gone, or that you cannot read, were not searched in"
	gapGoneRead   = "The values of these versions were received, but are gone or you cannot read them, so their copies are not listed:"
	gapGoneWrites = "The writers of versions that are gone can be missing for"
	gapExpired    = "Reads more than 90 days ago can be missing for"
	gapCrowded    = "Reads can be missing for secrets that have had more than 100 readers:"
	gapHidden     = "You cannot read the metadata, and therefore the readers, of"
	gapDamaged    = "These secrets cannot be opened:"
	gapSetting    = "The console and histories show settings without recording who sees them, and this value was or can have been one in"
	gapEdited     = "A password inside a text is recognized after an edit only if it looks generated. That can hide holders of"
	// These name no secret.
	gapUnreadable = "Secrets that you cannot read were not searched."
	gapOutside    = "Values in or from secrets that you cannot read."
	gapPurged     = "Purged secrets, removed previews, and what a secret contained before it was moved, cannot be searched."
)

// gaps collects what a result does not cover.
type gaps struct {
	// secrets has the names for each cause.
	secrets map[string][]string
	lines   []string
}

func (g *gaps) add(cause string, secret any) {
	if g.secrets == nil {
		g.secrets = map[string][]string{}
	}
	g.secrets[cause] = append(g.secrets[cause], fmt.Sprint(secret))
}

func (g *gaps) addForgotten(t *timeline, since time.Time) {
	if last := t.history.ForgottenLast; last.After(since) {
		g.add(gapCrowded, fmt.Sprintf("%s (until %s)", t, span.Date(last)))
	}
}

// sentences returns one for each cause.
func (g *gaps) sentences() []string {
	all := slices.Clone(g.lines)
	for cause, names := range g.secrets {
		if names = slices.Compact(names); len(names) > maxNamed {
			names = append(names[:maxNamed:maxNamed], fmt.Sprintf("and %d more", len(names)-maxNamed))
		}
		all = append(all, cause+" "+strings.Join(names, ", ")+".")
	}
	return access.Sorted(all)
}
