package breakglass

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/span"
)

// slow is how long an order may run without an alarm.
const slow = 5 * time.Minute

// watch keeps the alarms up to date, notices replaced secrets, and drops the cut-offs that refuse
// nothing any more.
func (s *Store) watch(ctx context.Context, _ uint64) error {
	var raised map[string]string
	raise := func(now map[string]string) {
		for key := range raised {
			if now[key] == "" {
				s.Host.Node().Alarm("breakglass-"+key, "")
			}
		}
		for key, text := range now {
			if raised[key] != text {
				s.Host.Node().Alarm("breakglass-"+key, text)
			}
		}
		raised = now
	}
	defer raise(nil)
	settled := map[string]uint64{}
	for pause := time.Duration(0); sleep.About(ctx, pause); {
		began := time.Now()
		err := domain.Read(s.Host, func(root *state.View) error {
			all, err := s.alarms(root.Begin(false), s.Host.Node().Now())
			raise(all)
			return err
		})
		if err := s.noticeReplaced(ctx, settled); err != nil && ctx.Err() == nil {
			s.Host.Logger().Warn("cannot check whether the secrets of a break-glass order were replaced", "cause", fault.Detail(err))
		}
		if pause = min(max(time.Second, 100*time.Since(began)), 10*time.Second); err == nil {
			_, err = domain.Change(ctx, s.Host, s.prune)
		}
		if err != nil && err != state.ErrSealed {
			return err
		}
	}
	return nil
}

func (s *Store) prune(tx *state.Tx) error {
	table, err := cutoff.Load(tx)
	if err != nil {
		return err
	}
	n := len(table.Cutoffs)
	table.Cutoffs = slices.DeleteFunc(table.Cutoffs, func(c *peerv1.Cutoff) bool {
		return len(c.Actions) == 0 && !c.Leftovers && c.BatchUntil <= state.VerifiedTime(tx.View, s.Host.Node().Now()).Unix() || c.Scope.Canary != "" && isDeleted(tx.View, c.Scope.Namespace)
	})
	if len(table.Cutoffs) == n {
		return nil
	}
	return table.Save(tx)
}

// alarms returns their texts by a key of each.
func (s *Store) alarms(tx *state.Tx, now time.Time) (map[string]string, error) {
	all := map[string]string{}
	table, err := cutoff.Load(tx)
	if err != nil || table.Settings == nil {
		return all, err
	}
	for _, c := range table.Cutoffs {
		if slices.Contains(c.Actions, order.Lock) || slices.Contains(c.Actions, order.ReadOnly) {
			all["lock-"+c.Order] = fmt.Sprintf("incident %s: %s is locked until 'conclave breakglass undo %s'", c.Incident, strings.Join(c.Selector, " "), advice.Quote(c.Order))
		}
	}
	for id := range unfinished(tx.View) {
		e, err := load(tx, now, id)
		if err != nil {
			return all, err
		}
		if why := e.alarm(table); why != "" {
			all[id] = fmt.Sprintf("incident %s: %s; see 'conclave breakglass status %s'", e.said.Incident, why, advice.Quote(id))
		}
	}
	approvers, err := table.Approvers(s.Tokens, tx.View, now)
	if err != nil {
		return all, err
	}
	if approvers.People < table.Highest() {
		all["approvers"] = "too few break-glass approvers are available (" + approvers.Missing() + "): replace them with 'conclave breakglass setup'"
	}
	if now.Sub(time.Unix(table.Forced, 0)) < day {
		all["forced"] = "the approvers of break-glass orders were replaced without approval in the last 24 hours: check them with 'conclave breakglass setup'"
	}
	last, err := state.Read(tx, drillPath, new(conclavev1.DrillReport))
	if interval := int64(table.Settings.DrillIntervalSeconds); interval != 0 && now.Unix()-cmp.Or(last.Time.GetSeconds(), table.Configured) > interval {
		all["drill"] = "no break-glass drill has passed for " + span.String(time.Duration(interval)*time.Second) + ": run 'conclave breakglass drill'"
	}
	return all, err
}

func (e *entry) alarm(table *cutoff.Table) string {
	var all []string
	if e.said.Emergency && e.Activated != 0 && (e.unreviewed(table) || e.age() < day) {
		all = append(all, e.Order.Approvals[0].Name+" approved a break-glass order alone")
	}
	switch {
	case e.Order.State != order.Running:
	case e.Step == stepAccess:
		all = append(all, e.said.Proposer+" has emergency access")
	case e.Scope.GetNode() != "":
		all = append(all, "keys held by the compromised node "+e.Scope.Node+" have not been replaced yet")
	case e.age() > slow:
		all = append(all, "a break-glass order is not complete")
	}
	return strings.Join(all, ", and ")
}
