package govern_test

import (
	"fmt"
	"strings"
	"sync"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
)

// alarmNode keeps all alarms.
type alarmNode struct {
	*scenario.Node
	raised sync.Map
}

func (n *alarmNode) Alarm(_, text string) { n.raised.Store(text, true) }

func awaitAlarm(r *scenario.Incident, part string) {
	r.Helper()
	n := &alarmNode{Node: r.Node}
	r.Core.Join(n)
	r.Until(func() error {
		for text := range n.raised.Range {
			if strings.Contains(text.(string), part) {
				return nil
			}
		}
		return fmt.Errorf("no alarm says %q", part)
	})
}
