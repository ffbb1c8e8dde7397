package rotation

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// mountsAlarm is the ID of the alarm that reports those of engine.SetAlarms.
const mountsAlarm = "mounts"

// watchMounts raises the alarms of engines, and closes their connections when the term ends. It
// continues during a hold, when a CA can expire and an operator's requests open connections.
func (s *Store) watchMounts(ctx context.Context, _ uint64) error {
	defer s.disconnect()
	defer s.host.Node().Alarm(mountsAlarm, "")
	raised := ""
	for sleep.About(ctx, time.Second) {
		if text := s.mountAlarms(); text != raised {
			raised = text
			s.host.Node().Alarm(mountsAlarm, text)
		}
	}
	return nil
}

// mountAlarms returns the text of that alarm, or "".
func (s *Store) mountAlarms() string {
	done, err := s.host.Use()
	if err != nil {
		return ""
	}
	defer done()
	v, err := s.host.View()
	if err != nil {
		return ""
	}
	var all []string
	for in := range v.Namespaces() {
		table, err := s.mounts.Table(in)
		if err != nil {
			continue
		}
		for path, m := range table.ByPath {
			if m.Engine.Due == nil {
				continue
			}
			if in.Namespace() != "" {
				path += " in the namespace with the ID " + in.Namespace()
			}
			for message := range engine.Alarms(in.Begin(false).Below(m.Prefix)) {
				all = append(all, "mount "+path+": "+message)
			}
		}
	}
	switch len(all) {
	case 0:
		return ""
	case 1:
		return all[0]
	}
	return fmt.Sprintf("%s (and %d more)", slices.Min(all), len(all)-1)
}
