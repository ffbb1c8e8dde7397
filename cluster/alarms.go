package cluster

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
)

// alarms are the things that an operator should look at, by key. They stand until what raised them
// is over.
type alarms struct {
	log *slog.Logger
	mu  sync.Mutex
	now map[string]string
}

func (a *alarms) raise(key, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.now == nil {
		a.now = map[string]string{}
	}
	if _, known := a.now[key]; !known {
		a.log.Error("alarm", "alarm", key, "text", text)
	}
	a.now[key] = text
}

func (a *alarms) clear(key string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, known := a.now[key]; known {
		delete(a.now, key)
		a.log.Info("alarm cleared", "alarm", key)
	}
}

// Alarm raises an alarm that another part of the node has found. It is over when the text is empty.
func (n *Node) Alarm(key, text string) {
	if text == "" {
		n.alarms.clear(key)
	} else {
		n.alarms.raise(key, "%s", text)
	}
}

// nameOf is how operators know a member: its ID without the incarnation, as commands take it.
func nameOf[ID ~string](id ID) string {
	name, _, _ := strings.Cut(string(id), ".")
	return name
}

// Alarm is an active alarm. Its ID is the key under which it was raised, and is part of the API.
type Alarm struct{ ID, Message string }

// isLocal is false for the alarms that the leader reports too: those that every node derives from
// the replicated state, and those that heartbeats carry.
func (a Alarm) isLocal() bool {
	kind, _, _ := strings.Cut(a.ID, "/")
	if kind == "move" {
		return a.ID == kind // only the moved node raises it without a subject
	}
	return !slices.Contains([]string{"shares-unverified", "rekey", "disk-stall", "fitness", "link", divergenceAlarm, "duplicate"}, kind)
}

func (a *alarms) list() (all []Alarm) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for key, text := range a.now {
		all = append(all, Alarm{key, text})
	}
	slices.SortFunc(all, func(a, b Alarm) int { return strings.Compare(a.Message, b.Message) })
	return all
}
