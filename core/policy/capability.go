package policy

import "strings"

// Capability is a set of things that a rule allows.
type Capability uint16

// The capabilities. Deny takes all others away.
const (
	Create Capability = 1 << iota
	Read
	Update
	Patch
	Delete
	List
	// Scan lists a folder with everything below it.
	Scan
	// Sudo is asked for besides another capability where only administrators may go.
	Sudo
	// Subscribe and Recover are understood because Vault has them; no call asks for them.
	Subscribe
	Recover
	// Stale lets reads and lists be answered from an old state, see ACL.Staleness.
	Stale
	Deny
)

var words = [...]string{"create", "read", "update", "patch", "delete", "list", "scan", "sudo", "subscribe", "recover", "stale", "deny"}

// Words returns the capabilities as policies write them.
func (c Capability) Words() []string {
	var found []string
	for i, word := range words {
		if c&(1<<i) != 0 {
			found = append(found, word)
		}
	}
	return found
}

func (c Capability) String() string {
	if c == 0 {
		return "nothing"
	}
	return strings.Join(c.Words(), ", ")
}

// ParseCapability returns the capability of a word, or 0.
func ParseCapability(word string) Capability {
	for i, w := range words {
		if w == word {
			return 1 << i
		}
	}
	return 0
}
