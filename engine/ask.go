package engine

import (
	"context"
	"runtime"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Ask gives a call an answer from outside of the cluster, such as the keys of an identity provider,
// or a random value that must be the same in every run. See also Call.Rand and Compute.
//
// A call is computed on one state, while locks are held, and perhaps several times; so it must not
// wait for the network. Its first run ends with Pending. Core finds the answer when nothing
// is held any more and then runs the call from the start, which finds the answer under the same
// question.
func Ask[T any](ctx context.Context, call *Call, question string, find func(context.Context) (T, error)) (T, error) {
	if call.Answers == nil { // not called by core: there is nothing to hold up
		return find(ctx)
	}
	if a, ok := call.Answers.known[question]; ok {
		value, _ := a.value.(T)
		return value, a.err
	}
	var none T
	return none, &Pending{call.Answers, question, func(ctx context.Context) (any, error) { return find(ctx) }}
}

// Pending is the error of a call that needs an answer from outside.
type Pending struct {
	answers  *Answers
	question string
	find     func(context.Context) (any, error)
}

func (*Pending) Error() string {
	return "the request is waiting for a response from an external service"
}

// Do finds the answer, for the next run of the same operation.
func (p *Pending) Do(ctx context.Context) {
	if p.answers.known == nil {
		p.answers.known = map[string]answer{}
	}
	value, err := p.find(ctx)
	p.answers.known[p.question] = answer{value, err}
}

// Answers are what one operation has learned outside, for all its runs. Operations of a batch ask
// alike, and each needs an answer of its own.
type Answers struct{ known map[string]answer }

type answer struct {
	value any
	err   error
}

// computing limits Compute to half of the CPUs, so that the node keeps serving.
var computing = make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2))

// Compute is Ask for slow computations, such as generating an RSA key. Only a few run concurrently.
func Compute[T any](ctx context.Context, call *Call, question string, compute func() (T, error)) (T, error) {
	return Ask(ctx, call, question, func(ctx context.Context) (T, error) {
		select {
		case computing <- struct{}{}:
			defer func() { <-computing }()
			return compute()
		case <-ctx.Done():
			var none T
			return none, fault.From(ctx.Err())
		}
	})
}
