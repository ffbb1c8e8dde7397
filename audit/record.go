package audit

import "time"

// Kind says what a record is about.
type Kind uint8

// The kinds. Every request has one Request and one Response record with the same id; a Request
// alone means that the outcome is unknown. RelayUnknown is written by a node that passed a request
// on and cannot know whether it was executed.
const (
	Request Kind = iota + 1
	Response
	Event
	RelayUnknown
)

var kinds = [...]string{Request: "request", Response: "response", Event: "event", RelayUnknown: "relay-unknown"}

func (k Kind) String() string {
	if int(k) < len(kinds) {
		return kinds[k]
	}
	return ""
}

// Identity is who acted, as the node has authenticated it.
type Identity struct{ Kind, Name, ID string }

// Field is a detail that only some records have. Value stands in the log in clear. Hash is the
// keyed hash (HMAC-SHA-256) of a sensitive value and stands in its place. The names within a record
// differ.
type Field struct {
	Name  string
	Value string
	Hash  []byte
}

// Record is one thing that happened. What is empty is left out of the log.
type Record struct {
	Time      time.Time // to the microsecond
	Kind      Kind
	ID        string // of the request
	Edge      string // grpc, http, ...
	Remote    string // address of the caller
	Namespace string
	Verb      string
	Path      string
	Identity  Identity
	Decision  string // allowed, denied, limited by a quota; empty when the request failed before one
	Error     string // the word for the kind of a fault
	Duration  time.Duration
	Revision  string
	Fields    []Field

	// Mount is the path of the mount, such as "secret/", and MountType its type.
	Mount, MountType string
	// Operation is "create" or "update" for a write that was evaluated against policies.
	Operation string
	// Requested and RequestedVerb are what the client sent, where Vault's API spells an endpoint
	// differently. WrapTTL is set if it asked for response wrapping.
	Requested, RequestedVerb string
	WrapTTL                  time.Duration // to the second
	// Sudo says that the endpoint requires the sudo capability.
	Sudo bool
	// Policies are the caller's own, and IdentityPolicies those of its Entity and groups.
	Policies, IdentityPolicies []string
	Entity                     string
	// CallerNamespace is the namespace of the caller and its policies if that is not Namespace. The
	// root namespace is "/".
	CallerNamespace string
	// Metadata is that of the caller's token. The log keeps a bounded part of it.
	Metadata map[string]string
	// Input repeats the Fields of the request record in the response record.
	Input []Field
}
