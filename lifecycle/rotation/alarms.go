package rotation

import (
	"fmt"
	"slices"

	"github.com/conclave-secrets/conclave/engine"
)

// mountsAlarm is the ID of the alarm that reports those of engine.SetAlarms.
const mountsAlarm = "mounts"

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
