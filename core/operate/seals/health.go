package seals

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/operate/ceremony"
	"github.com/conclave-secrets/conclave/core/operate/unseal"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/alarmid"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	sealAlarm      = "seal/" // and its name
	coldStartAlarm = "cold-start"
	filesAlarm     = "seal-files"
	// alarmAfter is the number of consecutive failures that raises an alarm. A failed check is
	// repeated after a second, so one lost request raises none.
	alarmAfter = 2
)

const notChecked = "not checked yet"

// health is what the node knows of a seal. Store.mu guards the fields that change.
type health struct {
	name, id string
	// sealed says that the outcomes are those of attempts to unseal.
	sealed bool
	// checked tells the seal's goroutine of a check that it did not run.
	checked chan struct{}

	outcome
	lastSuccess time.Time
	failures    int
	credential  credential
}

// track replaces the tracked seals, and returns them. Outcomes that are recorded for their
// predecessors are ignored.
func (s *Store) track(p phase, r *peerv1.SealsRecord) (all []*health) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.health
	s.tracking, s.health = p, map[string]*health{}
	for _, a := range r.Seals {
		h := &health{name: a.Name, id: a.Id, sealed: p.sealed, checked: make(chan struct{}, 1)}
		if old := before[a.Name]; old != nil && old.id == h.id {
			if h.lastSuccess = old.lastSuccess; old.sealed == p.sealed {
				h.outcome, h.failures = old.outcome, old.failures
			}
		}
		s.health[a.Name], all = h, append(all, h)
	}
	for name := range before {
		s.Host.Node().Alarm(sealAlarm+name, s.alarmOf(s.health[name]))
	}
	s.raiseColdStartAlarm()
	s.raiseExpirationAlarm()
	if len(all) == 0 {
		s.Host.Node().Alarm(alarmid.SharesUnverified, "")
	}
	return all
}

func (s *Store) isTracking(p phase) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tracking == p
}

func (s *Store) tracked() []*health {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.health))
}

func (s *Store) failures(h *health) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return h.failures
}

func (s *Store) record(h *health, o outcome) (newProblem bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.health[h.name] != h {
		return false
	}
	newProblem = o.problem != nil && (h.problem == nil || fault.KindOf(o.problem) != fault.KindOf(h.problem))
	if newProblem {
		s.Host.Logger().Warn("a seal does not work", "seal", h.name, "reason", o.problem)
	}
	if h.outcome, h.failures = o, h.failures+1; o.problem == nil {
		h.failures = 0
	}
	if o.proved != 0 {
		h.lastSuccess = time.Now()
	}
	s.Host.Node().Alarm(sealAlarm+h.name, s.alarmOf(h))
	s.raiseColdStartAlarm()
	return newProblem
}

func (s *Store) alarmOf(h *health) string {
	if h == nil || h.failures < alarmAfter {
		return ""
	}
	return fmt.Sprintf("the seal %s has a problem on %s: %s", h.name, s.Node, oneLine(h.problem))
}

func oneLine(err error) string { return strings.ReplaceAll(err.Error(), "\n", ": ") }

func (s *Store) raiseColdStartAlarm() {
	text := s.Node + " cannot unseal itself after a cold start, because none of its seals works; see 'conclave operator seals list'"
	if len(s.health) == 0 {
		text = ""
	}
	for _, h := range s.health {
		if h.proved != 0 || h.failures < alarmAfter {
			text = ""
		}
	}
	s.Host.Node().Alarm(coldStartAlarm, text)
}

// raiseSharesAlarm reminds of the key shares, which nobody needs in daily operation any more.
func (s *Store) raiseSharesAlarm() {
	_ = domain.Read(s.Host, func(v *state.View) error { // a sealed node cannot tell
		text := ""
		if !ceremony.SharesVerified(v, s.Host.Node().Now()) {
			text = "a threshold of the key shares was never verified or was not verified in the last 180 days, and snapshots cannot be restored without them; " +
				"the key holders must run 'conclave operator share verify'"
		}
		s.Host.Node().Alarm(alarmid.SharesUnverified, text)
		return nil
	})
}

// Health returns the state of each seal on this node, for operators.
func (s *Store) Health() (all []*conclavev1.SealHealth) {
	now := s.Host.State()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range listed(now).Seals {
		out := &conclavev1.SealHealth{Seal: a.Name, Node: s.Node, Problem: notChecked}
		all = append(all, out)
		h := s.health[a.Name]
		if h == nil || h.id != a.Id {
			continue
		}
		if !h.lastSuccess.IsZero() {
			out.LastSuccess = timestamppb.New(h.lastSuccess)
		}
		if out.Working = h.proved == generationOf(now); h.problem != nil {
			out.Problem = oneLine(h.problem)
		} else if out.Working {
			out.Problem = ""
		}
	}
	return all
}

// WhySealed says why each seal has not unsealed this node. A sealed node cannot authenticate its
// callers, so the reasons have no addresses, paths or messages of other systems.
func (s *Store) WhySealed() (all []*conclavev1.SealHealth) {
	p := s.phase()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range listed(s.Host.State()).Seals {
		why := "waiting for the leader or the seal"
		switch h := s.health[a.Name]; {
		case p.removed:
			why = "disabled, because this node was removed"
		case p.ordered:
			why = "disabled, because an operator sealed the cluster"
		case h != nil && h.sealed && h.problem != nil:
			why = publicReason(h.problem)
		}
		all = append(all, &conclavev1.SealHealth{Seal: a.Name, Problem: why})
	}
	return all
}

func publicReason(err error) string {
	for _, harmless := range []error{ErrNoFile, errNotConfigured, unseal.ErrSuperseded, unseal.ErrRolledBack, unseal.ErrMoveNotApproved} {
		if errors.Is(err, harmless) {
			return harmless.Error()
		}
	}
	why := "unavailable"
	switch fault.KindOf(err) {
	case fault.Denied:
		why = "access denied"
	case fault.Invalid:
		why = "wrong key or damaged file"
	}
	return why + "; see the node's log"
}

var (
	workingMetric = prometheus.NewDesc("conclave_seal_working", "1 if the seal decrypted the node's copy of the current root key in its last check, otherwise 0", []string{"seal"}, nil)
	successMetric = prometheus.NewDesc("conclave_seal_last_success_timestamp_seconds", "time at which the seal last decrypted the node's copy of the root key, in Unix seconds", []string{"seal"}, nil)
)

// Describe implements prometheus.Collector.
func (s *Store) Describe(out chan<- *prometheus.Desc) {
	out <- workingMetric
	out <- successMetric
}

// Collect implements prometheus.Collector.
func (s *Store) Collect(out chan<- prometheus.Metric) {
	for _, h := range s.Health() {
		working := 0.0
		if h.Working {
			working = 1
		}
		out <- prometheus.MustNewConstMetric(workingMetric, prometheus.GaugeValue, working, h.Seal)
		if h.LastSuccess != nil {
			out <- prometheus.MustNewConstMetric(successMetric, prometheus.GaugeValue, float64(h.LastSuccess.Seconds), h.Seal)
		}
	}
}
