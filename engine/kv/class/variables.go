package class

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// NoRotator says why no rotator applies to a set of variables. A rotator replaces one credential,
// and could neither keep the settings nor know which variables to replace.
const NoRotator = "no rotator applies to a set of variables: change them with 'conclave kv patch', or store the credential as a secret of its own"

// maxVariables bounds the digests that are stored next to a set.
const maxVariables = 10000

func variables(v Value) (int64, error) {
	if !v.Object {
		return 0, invalid("a set of variables must be a JSON object; to import a .env file, see 'conclave env import --help'")
	}
	count := 0
	for f := range object.Fields(v.Data) {
		if count++; count > maxVariables {
			return 0, invalid("a set can have at most %d variables; split it into several secrets", maxVariables)
		}
		if first := f.Value[0]; first == '{' || first == '[' {
			return 0, invalid("the value of a variable cannot be an object or an array; store it as a string")
		}
	}
	return 0, nil
}

// Digest identifies the value of a variable. Store it only in encrypted records.
type Digest uint64

// DigestOf returns the digest of a credential.
func DigestOf(text []byte) Digest {
	sum := sha256.Sum256(text)
	return Digest(binary.BigEndian.Uint64(sum[:]))
}

// Declared returns the kind that a variable has by its annotation, or else by this declaration.
func (p Public) Declared(name string, annotated reference.Kind) reference.Kind {
	if annotated == "" && p.has([]byte(name)) {
		return reference.Setting
	}
	return annotated
}

// VariableFields is SecretFields for a set of variables. Annotated may be nil.
func VariableFields(v Value, public Public, annotated func(name string) reference.Kind) []engine.Field {
	members := v.AppendMembers(nil)
	fields := make([]engine.Field, len(members))
	for i, m := range members {
		f, text, kind := &fields[i], m.Text(), reference.Kind("")
		if f.Name = string(m.name); annotated != nil {
			kind = annotated(f.Name)
		}
		f.Secret, _ = reference.Classify(f.Name, text, public.Declared(f.Name, kind))
		if len(text) > 0 && (len(f.Secret) != 1 || len(f.Secret[0]) != len(text)) {
			f.Public = [][]byte{text}
		}
	}
	return fields
}

// Credentials returns the credentials that give a set its generation, and all of its values. These
// are the recognized credentials if there are any, because a generation outlasts declarations.
func Credentials(v Value) (credentials, all []Digest) {
	var others []Digest
	for _, m := range v.AppendMembers(nil) {
		text := m.Text()
		found, recognized := reference.Classify(string(m.name), text, "")
		all = append(all, DigestOf(text))
		for _, value := range found {
			d := DigestOf(value)
			if all = append(all, d); recognized {
				credentials = append(credentials, d)
			} else {
				others = append(others, d)
			}
		}
	}
	if len(credentials) == 0 {
		return others, all
	}
	return credentials, all
}

// keepsCredential reports whether a set has any credential of an earlier one, under any name.
func keepsCredential(earlier, v Value) bool {
	credentials, _ := Credentials(earlier)
	_, all := Credentials(v)
	slices.Sort(all)
	return slices.ContainsFunc(credentials, func(d Digest) bool {
		_, found := slices.BinarySearch(all, d)
		return found
	})
}
