package engine

// Roles tell break-glass orders where the roles or users of an auth method are.
type Roles struct {
	// Prefix begins their records, see Login.Role.
	Prefix string
	// AnyCase says that names count in any letter case. Routes get them as they are stored, and new
	// ones in lower case.
	AnyCase bool
	// Metadata is the key in Login.Metadata that has the name of the role.
	Metadata string
	// Proofs returns the records of what callers were given to log in by a role, such as secret
	// ids. The last part of each path names it for people. EndProof revokes one. Both are nil for
	// methods that give out none.
	Proofs   func(tx Tx, role string) ([]string, error)
	EndProof func(tx Tx, record string) error
}
