package quota

import (
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Bill says what a request is charged for, and whom.
type Bill struct {
	At *state.Chain
	// Operations is how many the request has. Each is charged to the limit of its own path, or a
	// batch could hide what is dear behind what is cheap.
	Operations int
	Request    Request
	// Caller is nil as long as nobody knows who it is, and Remote the address that they call from.
	Caller *access.Caller
	Remote string
}

// Request tells what a bill depends on only while there are quotas.
type Request interface {
	// Path is that of an operation.
	Path(operation int) string
	// Cost is how many requests an operation counts as.
	Cost(operation int) int
	// Mends reports whether the quotas of the namespace itself must not keep the request out.
	Mends() bool
}

// Charge takes what a request costs from the budgets that it falls under, and counts it for the
// list of those who make the most.
func (s *Store) Charge(b *Bill, now time.Time) error {
	err, refused := s.take(b, now), uint64(0)
	if err != nil {
		refused = 1
	}
	who := Talker{Namespace: strings.Join(b.At.Names, "/")}
	if b.Caller == nil {
		who.Kind, who.ID = "address", access.Origin(b.Remote)
	} else {
		who.Kind, who.Name, who.ID = b.Caller.Kind, b.Caller.Name, b.Caller.ID
	}
	s.talkers.Add(who, uint64(b.Operations), refused)
	return err
}

func (s *Store) take(b *Bill, now time.Time) error {
	for i, v := range b.At.Views {
		rules, err := s.rules(v)
		if err != nil {
			return err
		}
		if rules.none() {
			continue
		}
		costs, from := map[*rule]float64{}, b.At.From(i)
		for o := range b.Operations {
			costs[rules.of(from, b.Request.Path(o))] += float64(b.Request.Cost(o))
		}
		delete(costs, nil)
		for rule, n := range costs {
			who, size := s.payer(b, rule)
			wait := s.meter.Take(Key{Namespace: v.Namespace(), Quota: rule.Name, Who: who}, size, n, now)
			if wait > 0 && !(v == b.At.View() && b.Request.Mends()) {
				err := fault.New(fault.Exhausted, "too many requests: the quota %s is exceeded; try again in %v", rule.Name, wait.Round(time.Millisecond))
				err.After = wait
				return err
			}
		}
	}
	return nil
}

// payer is whose budget a request is taken from.
func (s *Store) payer(b *Bill, l *rule) (string, Limit) {
	switch {
	case l.Group == byNobody:
		return "", l.Known
	case l.Group == byAddress:
		return access.Origin(b.Remote), l.Known
	case b.Caller != nil:
		return s.tokens.Payer(b.At.Views[0], b.Caller), l.Known
	case l.Group == byEntity:
		return "", l.Anonymous
	}
	return access.Origin(b.Remote), l.Anonymous
}
