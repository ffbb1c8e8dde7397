package engine

// Roles describe the roles or users of an auth method to break-glass orders and access reports.
type Roles struct {
	// Prefix begins their records, see Login.Role.
	Prefix string
	// AnyCase says that names count in any letter case. Routes get them as they are stored, and new
	// ones in lower case.
	AnyCase bool
	// Metadata is the key in Login.Metadata that has the name of the role.
	Metadata string
	// Alias is set if all logins of a role have the same Login.Alias, and returns it.
	Alias func(tx Tx, role string) (string, error)
	// Mappings begin other records that assign policies, and that Engine.Terms can read.
	Mappings []string
	// Credentials are the suffixes of a role's path at which a write lets the caller log in.
	Credentials []string
	// Detach removes a policy from a role, for access reviews. See auth.DetachOf.
	Detach func(tx Tx, role, policy string) error
	// Proofs returns the records of what callers were given to log in by a role, such as secret
	// ids. The last part of each path names it for people. EndProof revokes one. Both are nil for
	// methods that give out none.
	Proofs   func(tx Tx, role string) ([]string, error)
	EndProof func(tx Tx, record string) error
}
