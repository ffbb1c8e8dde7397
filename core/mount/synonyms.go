package mount

import (
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
)

// findSynonyms returns those of engine.Route.Synonyms that differ from the request, with paths like
// the request's.
func (r Request) findSynonyms() (all []engine.Synonym, _ error) {
	var input proto.Message
	if r.Input != nil {
		input = r.Input()
	}
	route := r.Target.Route
	found, err := route.Synonyms(r.call(), input)
	own := route.Path(r.Target.Rest)
	mount := strings.TrimSuffix(r.Path, own)
	for _, s := range found {
		if s.Path != own {
			all = append(all, engine.Synonym{Verb: s.Verb, Path: mount + s.Path})
		}
	}
	return all, err
}

// synonymQuestion returns the question own as it is for a synonym.
func (r Request) synonymQuestion(own policy.Question, s engine.Synonym) policy.Question {
	own.Path, own.Added, own.Capability = s.Path, "", own.Capability&^policy.Sudo
	if s.Verb != r.Target.Route.Verb {
		own.Capability, own.Parameters = access.CapabilityOf(s.Verb), nil
	}
	return own
}

// applySynonyms lets the first synonym that is restricted decide. A rule for the request's own path
// can make an exception to one that matches both.
func (r Request) applySynonyms(acl *policy.ACL, q *Question) {
	own := q.Question
	if !acl.Decide(&own).Possible() {
		return
	}
	for _, s := range r.synonyms {
		other := r.synonymQuestion(own, s)
		if acl.Excepts(&own, &other) || acl.SharesRule(&own, &other) {
			continue
		}
		q.Synonyms = append(q.Synonyms, other)
		if acl.Restricts(&other, &own) {
			q.Question = other
			return
		}
	}
}
