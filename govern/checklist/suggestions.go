package checklist

import (
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/span"
)

const maxSuggestions = 100

// suggest adds the settings of a namespace that are less strict than those of a new item.
func (c *check) suggest(out *conclavev1.Checklist, v *state.View, namespace string) error {
	add := func(detail, command string) {
		if out.SuggestionCount++; out.SuggestionCount <= maxSuggestions {
			detail, command = inNamespace(namespace, detail, command)
			out.Suggestions = append(out.Suggestions, &conclavev1.ChecklistSuggestion{Detail: detail, Next: command})
		}
	}
	table, err := c.Effective.Mounts.Table(v)
	if err != nil {
		return err
	}
	for _, at := range slices.Sorted(maps.Keys(table.ByPath)) {
		m := table.ByPath[at]
		if m.Engine.Suggest == nil || v.OnHold(m.Prefix, "") { // a connection on hold would store the fix without testing it
			continue
		}
		all, err := m.Engine.Suggest(v.Begin(false).Below(m.Prefix))
		if err != nil {
			return err
		}
		for _, s := range all {
			if path := at + "/" + s.Path; s.Fix == "" {
				add(path+" "+s.Detail, "conclave read "+advice.Quote(path))
			} else {
				add(path+" "+s.Detail, "conclave write "+advice.Quote(path)+" "+s.Fix)
			}
		}
	}
	if c.root.RevisionOf(mount.ProfilePath) != 0 {
		for _, e := range table.Record.Entries {
			suggestProfile(e, add)
		}
	}
	return nil
}

func suggestProfile(e *peerv1.MountTable_Entry, add func(detail, command string)) {
	at := e.Mount.Path
	if e = proto.CloneOf(e); mount.SetProfileTTL(e) {
		add(at+"/ has no default TTL, so credentials last as long as its maximum allows",
			"conclave write "+advice.Quote("sys/mounts/"+at+"/tune")+" default_lease_ttl="+advice.Quote(span.String(time.Duration(mount.DefaultTTL(e))*time.Second)))
	}
}
