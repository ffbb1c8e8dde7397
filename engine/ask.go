package engine

import "context"

// Ask gives a call an answer from outside of the cluster, such as the keys of an identity provider,
// or what only chance can give, such as a new password.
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
