package engine

import (
	"crypto"
	"iter"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Credentials supplies the inventory, which reports, rotation policies and break-glass orders read.
// A name is the path of a credential in its mount, such as "keys/a". It is also the path of its
// record, unless Entry.Record is set.
//
// Set Kinds and Drill. For stored credentials, add Scan (see [NamesBelow]), Get and Describes. For
// leased credentials, add Leased and RolePrefix. Steps and Values require Changes. Package database
// is a complete example; see also docs/internals/design/secrets.md#the-inventory.
type Credentials struct {
	// None says why there are no credentials. No other field is set then. See NoCredentials.
	None string
	// Kinds lists all values of Entry.Kind, such as [KindSecret]. Filters by kind accept them.
	Kinds []string
	// Scan yields the names that come after the given one, in order, without opening a record.
	Scan func(tx Tx, after string) iter.Seq[string]
	// Get describes the credential that Call.Path names. It returns nil if there is none.
	Get func(call *Call) (*Entry, error)
	// Labels returns the labels of Get or Leased, including inherited ones, fast enough for every
	// request. Nil means that only the mount has labels. Check writes with [Options.CheckLabels].
	Labels func(tx Tx, name string) (Labels, error)
	// Shared are the prefixes of other records that entries are derived from, such as issuers.
	// When one of them changes, core reads all entries of the mount again.
	Shared []string
	// Leased is set by engines with leases. It describes what the path in Call.Path issues, such as
	// "creds/readonly", even if the role was deleted. Core adds the times and the holder of each
	// lease. It also asks about paths that issue nothing, for which the result is nil.
	Leased func(call *Call) (*Entry, error)
	// Describes returns the permission that lets a caller see an entry.
	Describes func(name string) Permission
	// Changes returns the path in the mount that gives a credential a new value. A caller who may
	// write there may also rotate the credential, or declare it compromised.
	Changes func(name string) string
	// RolePrefix begins the records of roles that issue credentials, which are not in the
	// inventory. Engines with Leased must set it. Access reports also need Grants to find the
	// paths at which a role issues; see [AccountGrants].
	RolePrefix string
	// Grants corrects what Engine.Grants derives from the routes, where names have aliases or
	// access depends on a credential's settings.
	Grants func(tx Tx, name string, derived Grants) (Grants, error)
	// Act buffers an action of Entry.Can, other than Rotate, for the credential in Call.Path. It
	// may set Call.Intent. The effect of that intent must not use Reject: it is retried until it
	// succeeds.
	Act func(call *Call, action Action) error
	// Steps rotate the credentials that can [Rotate]. A policy selects them by the engine's type.
	Steps *Steps
	// Values let the generate and webhook rotators replace a stored value.
	Values *Values
	// Authority is required with Issued.
	Authority *Authority
	// OpenStored returns the values of the credential in Call.Path, if any, the current one first.
	// Leak findings are matched against them. Only package guard may call the Open functions.
	OpenStored func(call *Call) ([]Held, error)
	// OpenFields returns the fields of the newest value of the credential in Call.Path, even if
	// that value is deleted. A compromised mark stores their digests.
	OpenFields func(call *Call) ([]Field, error)
	// OpenFieldsAt returns the fields of a version, even if it is deleted. It fails with NotFound
	// if the version is destroyed or no longer kept.
	OpenFieldsAt func(call *Call, version uint32) ([]Field, error)
	// OpenVersions yields the fields of each version that is not destroyed, the newest first.
	OpenVersions func(call *Call) iter.Seq2[[]Field, error]
	// OpenSkim spares a search the work of OpenFields, or with earlier that of OpenVersions. It
	// tests texts, such that each value of a Field is one of them or reference.Embedded in one.
	OpenSkim func(call *Call, earlier bool, test func(text []byte) bool) (Skim, error)
	// Issued is set by engines that issue certificates. They also use [Call.AuditIssued].
	Issued *Issuance
	// Drill is required.
	Drill Drill
}

// Held is a stored value: a JSON object, or bytes.
type Held struct {
	Data []byte
	// Version is 0 without versions. Current is false for a value that was replaced.
	Version uint32
	Current bool
	// PublicKey is set for a CA or a certificate. Data is then its private key in PEM format, if
	// the engine has it. The key grants access until the Entry is revoked, expired or absent.
	PublicKey crypto.PublicKey
}

// Skim is the result of Credentials.OpenSkim.
type Skim struct {
	// Found says that a text has passed the test.
	Found bool
	// Intact says that all versions since the first are retained, and that none is deleted.
	Intact bool
}

// Field is a top-level field of a stored value. Raw bytes are one field without a name.
type Field struct {
	Name string
	// Secret are the values in the field that could grant access, and Public are the others.
	Secret, Public [][]byte
	// Reference is set for a variable that is one. The values are then those in its own text.
	Reference *conclavev1.Reference
}

// NoCredentials declares that an engine neither stores nor issues anything that grants access.
func NoCredentials(why string) *Credentials { return &Credentials{None: why} }

// The kinds of credentials.
const (
	KindSecret            = "secret"
	KindStaticAccount     = "static-account"
	KindDynamicAccount    = "dynamic-account"
	KindConnection        = "connection"
	KindTransitKey        = "transit-key"
	KindTOTPKey           = "totp-key"
	KindClientCertificate = "client-certificate"
	KindCertificate       = "certificate"
	KindSSHCertificate    = "ssh-certificate"
	KindIssuer            = "issuer"
	KindRoleSession       = "role-session"
	KindServiceToken      = "service-token"
	KindSigningKey        = "signing-key"
)

// Entry describes a credential without its value. Set at least Kind, and Generation or Identity.
type Entry struct {
	Kind string
	// Labels are the credential's own, and Inherited those of its role or issuer.
	Labels
	Inherited Labels
	// SelfRenewing says that the holder replaces the credential before it expires. It is never due
	// for rotation, but its expiration is reported.
	SelfRenewing bool
	// Record is the path of its record, if that is not its name.
	Record string
	// Made is when the secret material last changed; zero means unknown. Writing
	// the same value again, or another field, changes neither Made nor Generation.
	Made time.Time
	// Oldest is when the oldest secret field last changed, and is never after Made. Core sets it to
	// Made for engines that leave it zero. Reports use it. Rotators must use Made, because they do
	// not replace every field.
	Oldest time.Time
	// OnlySettings says that a set of variables stores no credential, and so is never due.
	OnlySettings bool
	// Preview says that a set of variables is deleted within weeks, and so is never due.
	Preview bool
	// Staged says that clients could read the value from Made on, before it got its Generation.
	Staged bool
	// Starts and Expires are the validity of the value, as far as it is known. In a mount, Expires
	// is also the Index.Expires of the record, unless a certificate's chain expires earlier.
	Starts, Expires time.Time
	// Generation increases when the secret material changes. A value that returns has its former
	// generation again. Generations are comparable only while Identity stays the same, which tells
	// a credential from a later one of the same name. An engine that does not count generations
	// uses a digest of the value as the identity. Core never shows it.
	Generation uint64
	Identity   []byte
	// Alternates says that two accounts take turns. A value is then valid for two generations.
	Alternates bool
	// Version is the newest version, 0 without versions. Deleted says that it cannot be read.
	Version uint32
	Deleted bool
	// EarlierReadable is set with Deleted if an earlier version can still be read.
	EarlierReadable bool
	// Recheck is when time alone can change the entry, other than at Expires. It may be zero.
	Recheck time.Time
	// Parent is the name of the role, issuer or original that the credential derives from.
	Parent string
	// Holder is who uses the credential, if the engine knows.
	Holder string
	Can    Action
	// Names are those in a certificate. Revoked says that it is on a revocation list.
	Names   []string
	Revoked bool
	// RevocationUnknown says that a revocation may have been lost; see Call.RevocationHold.
	RevocationUnknown bool
	// Deterministic says that applications compare the results of a key, which a rotation changes.
	Deterministic bool
	// KeyInfo is set for keys, issuers and certificates.
	KeyInfo KeyInfo
	// Scheduled is when the engine will rotate the credential without a policy, if ever.
	Scheduled time.Time
	// Failure says why the engine's own last rotation failed, and Warning what it could not verify.
	Failure, Warning string
	// NotGenerable says why Values.Generate cannot replace the value. Foreign says that Conclave
	// did not generate it, so another system can depend on it.
	NotGenerable string
	Foreign      bool
	// IssuedElsewhere says that a new version revokes nothing.
	IssuedElsewhere bool
	// RetiredVersion and SupersededVersion come from metadata that any writer can set. Only the
	// inventory reads them; see its ValueStatus.
	RetiredVersion, SupersededVersion uint32
	// Worker is what the metadata tells programs about the worker of a schedule.
	Worker string
}

// Action is a set of things that can be done to a credential.
type Action uint8

// The actions.
const (
	// Rotate means that the engine has Steps for the credential, and so needs no policy.
	Rotate Action = 1 << iota
	// Revoke makes the credential invalid permanently.
	Revoke
	// EndSessions closes the sessions that were opened with the credential.
	EndSessions
)

// Names returns the names of the actions in the set.
func (a Action) Names() (names []string) {
	for i, name := range []string{"rotate", "revoke", "end-sessions"} {
		if a&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return names
}

// Permission is a capability on a path inside a mount. Verb is Read or List.
type Permission struct {
	Verb Verb
	Path string
	Sudo bool
	// StandsFor is the path that Impact.StandsFor names, or empty.
	StandsFor string
}

// Drill says how a break-glass drill creates a canary credential in a temporary mount, or why it
// cannot.
type Drill struct {
	// None says why there is no step. The drill's report repeats it.
	None string
	// Body is written to the path Write, with random base32 text in place of DrillSecret. A read of
	// the path Read then returns the credential.
	Write, Body, Read string
	// Issue is for an Authority, in place of these: the writes that create an issuer and a role,
	// and then issue a certificate. A read of the path List returns the revocation list.
	Issue []DrillRequest
	List  string
}

// DrillRequest is a write with a JSON body. The drill replaces "{{public_key}}" with an SSH key.
type DrillRequest struct{ Path, Body string }

// DrillSecret is the placeholder in Drill.Body.
const DrillSecret = "{{secret}}"

// NamesBelow is Credentials.Scan for records below the given prefixes, which must be in order.
func NamesBelow(prefixes ...string) func(tx Tx, after string) iter.Seq[string] {
	return func(tx Tx, after string) iter.Seq[string] {
		return func(yield func(string) bool) {
			for _, prefix := range prefixes {
				for name := range tx.Scan(prefix, max(after, Private+last)) {
					if !yield(name) {
						return
					}
				}
			}
		}
	}
}

// UnixTime converts Unix seconds, of which 0 is the zero time.
func UnixTime(seconds int64) time.Time {
	if seconds == 0 {
		return time.Time{}
	}
	return time.Unix(seconds, 0)
}

// FullyDeleted reports whether no version can be read. Reports may omit only such credentials.
func (e *Entry) FullyDeleted() bool { return e.Deleted && !e.EarlierReadable }
