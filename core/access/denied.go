package access

import (
	"iter"
	"path"
	"strings"

	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
)

// Listing is a list of KV secrets, which must not show what the rules for each secret withhold.
type Listing struct {
	ACL *policy.ACL
	// Question is the one that allowed the list.
	Question policy.Question
	// Metadata and Data begin the paths of each secret, such as "secret/metadata/".
	Metadata, Data string
	// Directory is the one that is listed, relative to Metadata.
	Directory string
	// Recursive says that the list descends into directories without the scan capability.
	Recursive bool
	// Counterpart is the path that the list stands for, or empty.
	Counterpart string
	// AsInVault shows only what the caller could get from Vault's lists and reads.
	AsInVault bool
}

// Redact hides the metadata of denied secrets from an engine. A Recursive list does not see the
// names in denied directories either.
func (l Listing) Redact(tx engine.Tx) engine.Tx {
	other := l.Question
	if other.Path = l.Counterpart; other.Path != "" && l.ACL.Pinned(&other) {
		tx = Redact(tx, func(environment string) bool {
			other.Environments = []string{environment}
			return l.ACL.Decide(&other).Reason != policy.OtherEnvironment || !l.ACL.Overrides(&other, &l.Question)
		})
	}
	return &listed{tx, l}
}

// isExcepted applies engine.Impact.Separable.
func (l *Listing) isExcepted(q *policy.Question) bool {
	return l.Counterpart != "" && l.ACL.Excepts(&l.Question, q)
}

func (l *Listing) about(name string, c policy.Capability) policy.Question {
	return policy.Question{Path: strings.TrimSuffix(l.Metadata+name, "/"), Capability: c, Now: l.Question.Now}
}

func (l *Listing) denies(name string, c policy.Capability) bool {
	q := l.about(name, c)
	d := l.ACL.Decide(&q)
	if l.AsInVault { // a rule's limits on lists were applied to the request
		return !d.Allowed && (c == policy.Read || name != l.Directory || !d.Possible())
	}
	return d.Reason == policy.Denied && !l.isExcepted(&q)
}

// hidesName is for a secret whose metadata is denied, or for any with AsInVault.
func (l *Listing) hidesName(name string) bool {
	if l.Recursive && strings.Contains(name, "/") {
		return l.denies(path.Dir(name), policy.List)
	}
	return l.AsInVault && l.denies(l.Directory, policy.List)
}

// HidesChange reports whether a watch must omit a secret, whose name and version it would show.
func (l *Listing) HidesChange(name string) bool {
	value := policy.Question{Path: l.Data + name, Capability: policy.Read, Now: l.Question.Now}
	unreadable := l.denies(name, policy.Read) && !l.ACL.Decide(&value).Allowed
	if l.AsInVault {
		return unreadable || l.hidesName(name)
	}
	return unreadable && l.hidesName(name)
}

type listed struct {
	engine.Tx
	Listing
}

// Get has the custom metadata and versions, which are otherwise only returned by a read.
func (l *listed) Get(name string) (*engine.Record, bool, error) {
	r, ok, err := l.Tx.Get(name)
	if !ok || strings.HasPrefix(name, engine.Private) {
		return r, ok, err
	}
	read := l.about(name, policy.Read)
	read.Environments = []string{r.Index.Environment}
	if l.ACL.Overrides(&read, &l.Question) && !l.isExcepted(&read) || l.AsInVault && !l.ACL.Decide(&read).Allowed {
		return nil, false, nil
	}
	return r, true, nil
}

func (l *listed) Scan(prefix, after string) iter.Seq2[string, *engine.Index] {
	return func(yield func(string, *engine.Index) bool) {
		for name, x := range l.Tx.Scan(prefix, after) {
			switch denied := l.denies(name, policy.Read); {
			case strings.HasPrefix(name, engine.Private):
			case (denied || l.AsInVault) && l.hidesName(name):
				continue
			case denied:
				x = new(engine.Index)
			}
			if !yield(name, x) {
				return
			}
		}
	}
}
