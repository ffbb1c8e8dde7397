package client

import (
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Class is the kind of a secret; it decides how the value is checked.
type Class string

// The classes.
const (
	Password      Class = "password"
	APIKey        Class = "api-key"
	Token         Class = "token"
	TLSCert       Class = "tls-cert"
	SSHKey        Class = "ssh-key"
	DBCredential  Class = "db-credential"
	EncryptionKey Class = "encryption-key"
	OAuthClient   Class = "oauth-client"
	Variables     Class = "variables"
)

// Classes are all of them.
var Classes = []Class{Password, APIKey, Token, TLSCert, SSHKey, DBCredential, EncryptionKey, OAuthClient, Variables}

func (c Class) proto() conclavev1.Class {
	return conclavev1.Class(conclavev1.Class_value["CLASS_"+strings.ToUpper(strings.ReplaceAll(string(c), "-", "_"))])
}

func classOf(c conclavev1.Class) Class {
	if c == conclavev1.Class_CLASS_UNSPECIFIED {
		return ""
	}
	return Class(strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(c.String(), "CLASS_")), "_", "-"))
}

// Metadata is what is known of a secret besides its value. It is searchable and holds nothing
// secret.
type Metadata struct {
	Class       Class     `json:"class,omitempty"`
	Owner       string    `json:"owner,omitempty"`
	Environment string    `json:"environment,omitempty"`
	Sensitivity string    `json:"sensitivity,omitempty"`
	Description string    `json:"description,omitempty"`
	Expires     time.Time `json:"expires,omitzero"`
	// MaxVersions is how many versions are kept; 0 means 10.
	MaxVersions uint32 `json:"max_versions,omitempty"`
	// DeleteVersionAfter is the age at which versions are deleted; 0 means never.
	DeleteVersionAfter time.Duration `json:"delete_version_after,omitempty"`
	// CASRequired demands CheckAndSet with every write.
	CASRequired bool `json:"cas_required,omitempty"`
	// Custom are facts of the owner's own choice. They are not searched.
	Custom map[string]string `json:"custom_metadata,omitempty"`
}

func (m *Metadata) from(p *conclavev1.Metadata) {
	if p == nil {
		return
	}
	*m = Metadata{
		Class: classOf(p.GetClass()), Owner: p.GetOwner(), Environment: p.GetEnvironment(), Sensitivity: p.GetSensitivity(),
		Description: p.GetDescription(), Expires: moment(p.GetExpires()), MaxVersions: p.GetMaxVersions(),
		DeleteVersionAfter: time.Duration(p.GetDeleteVersionAfterSeconds()) * time.Second, CASRequired: p.GetCasRequired(),
		Custom: p.GetCustomMetadata().GetFields(),
	}
}

// Version is what is known of one version of a secret.
type Version struct {
	Number uint32 `json:"version"`
	// CreatedBy names the identity that wrote the version, if that is known.
	CreatedBy string    `json:"created_by,omitempty"`
	Created   time.Time `json:"created,omitzero"`
	// Deleted is when the version was or will be deleted.
	Deleted   time.Time `json:"deleted,omitzero"`
	Destroyed bool      `json:"destroyed,omitempty"`
	// Warning is what the writer should know of the value. Only Put and Patch set it.
	Warning string `json:"warning,omitempty"`
}

// Gone reports whether the value cannot be read any more, because the version is deleted or
// destroyed.
func (v Version) Gone() bool {
	return v.Destroyed || !v.Deleted.IsZero() && !v.Deleted.After(time.Now())
}

func versionOf(p *conclavev1.Version) Version {
	return Version{
		Number: p.GetVersion(), CreatedBy: p.GetCreatedBy(), Created: moment(p.GetCreated()),
		Deleted: moment(p.GetDeleted()), Destroyed: p.GetDestroyed(),
	}
}

func writtenOf(r *conclavev1.PutResponse) Version {
	v := versionOf(r.GetVersion())
	v.Warning = r.GetWarning()
	return v
}

// PutOption is what a write does besides storing the value: CheckAndSet, or a change of metadata.
type PutOption interface{ put(*conclavev1.PutRequest) }

// CheckAndSet makes a write fail with ErrCheckAndSet unless this version is the current one; 0
// means that the secret must not exist.
type CheckAndSet uint32

func (c CheckAndSet) put(r *conclavev1.PutRequest) { r.CheckAndSet = (*uint32)(&c) }

// SetMetadata changes one field of a secret's metadata and keeps the others.
type SetMetadata func(*conclavev1.Metadata)

func (set SetMetadata) put(r *conclavev1.PutRequest) {
	if r.Metadata == nil {
		r.Metadata = new(conclavev1.Metadata)
	}
	set(r.Metadata)
}

// SetClass sets the kind of the secret; the value must fit it.
func SetClass(class Class) SetMetadata {
	return func(m *conclavev1.Metadata) { m.Class = new(class.proto()) }
}

// SetOwner sets who is asked about the secret.
func SetOwner(owner string) SetMetadata {
	return func(m *conclavev1.Metadata) { m.Owner = &owner }
}

// SetEnvironment sets where the secret is used, such as "production".
func SetEnvironment(environment string) SetMetadata {
	return func(m *conclavev1.Metadata) { m.Environment = &environment }
}

// SetSensitivity sets how bad a leak would be, in the words of the house.
func SetSensitivity(sensitivity string) SetMetadata {
	return func(m *conclavev1.Metadata) { m.Sensitivity = &sensitivity }
}

// SetDescription sets a text for people.
func SetDescription(description string) SetMetadata {
	return func(m *conclavev1.Metadata) { m.Description = &description }
}

// SetExpires sets when the secret itself stops to work. The zero time removes that.
func SetExpires(at time.Time) SetMetadata {
	if at.IsZero() {
		at = time.Unix(0, 0)
	}
	return func(m *conclavev1.Metadata) { m.Expires = timestamppb.New(at) }
}

// SetMaxVersions sets how many versions are kept; 0 means 10.
func SetMaxVersions(n uint32) SetMetadata {
	return func(m *conclavev1.Metadata) { m.MaxVersions = &n }
}

// SetDeleteVersionAfter sets the age at which versions are deleted, in whole seconds; 0 means
// never.
func SetDeleteVersionAfter(age time.Duration) SetMetadata {
	return func(m *conclavev1.Metadata) { m.DeleteVersionAfterSeconds = new(uint64(max(0, age) / time.Second)) }
}

// SetCASRequired demands CheckAndSet with every write.
func SetCASRequired(required bool) SetMetadata {
	return func(m *conclavev1.Metadata) { m.CasRequired = &required }
}

// SetCustom sets fields of the custom metadata and keeps the others. An empty text removes one.
func SetCustom(fields map[string]string) SetMetadata {
	return func(m *conclavev1.Metadata) {
		m.CustomMetadata = &conclavev1.CustomMetadata{Fields: fields, Merge: true}
	}
}
