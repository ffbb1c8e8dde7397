package webhook

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/state"
)

const (
	// lateAlarm is raised before events are lost, and for a receiver that is too slow to lose any.
	lateAlarm = "webhooks-late"
	// maxNamed bounds the webhooks that the alarm names.
	maxNamed = 5
)

// isLate reports whether an event of a webhook has been pending for the grace period.
func isLate(in *state.View, to state.Key, now time.Time) bool {
	if in.Count(eventsPrefix+nameOf(to)+"/") == 0 {
		return false
	}
	tx := in.Begin(false)
	r, err := read(tx, nameOf(to))
	if err != nil {
		return false
	}
	all := eventsOf(to.Path, r)
	for _, after := range []string{"", all + urgentMark + "~"} { // the oldest urgent event, and the oldest other one
		for at := range in.Scan(all, after) {
			if ageOf(tx, at, now) >= gracePeriod {
				return true
			}
			break
		}
	}
	return false
}

// lateText returns the text of lateAlarm, "" if no webhook is late. It needs s.mu.
func (s *Store) lateText(root *state.View) string {
	var names []string
	now := s.host.Node().Now()
	for to := range s.lanes {
		if in, open := root.In(to.Namespace); open && isLate(in, to, now) {
			namespace, _ := in.Path() // the name alone still helps
			names = append(names, path.Join(namespace, nameOf(to)))
		}
	}
	if len(names) == 0 {
		return ""
	}
	if slices.Sort(names); len(names) > maxNamed {
		names = append(names[:maxNamed], fmt.Sprintf("and %d more", len(names)-maxNamed))
	}
	return "webhooks have events that are pending for more than an hour (" + strings.Join(names, ", ") + "): run 'conclave webhook list' in their namespaces for the cause"
}
