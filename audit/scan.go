package audit

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// scanRecord reads a line that is spelled exactly as appendRecord and seal spell it, several times
// faster than encoding/json. It reports false for any other line. The strings of r are parts of it.
func scanRecord(line string, r *Record) bool {
	s := scanner{rest: line, ok: utf8.ValidString(line)}
	var err error
	if r.Time, err = time.Parse(time.RFC3339, s.member(`{"time":`)); err != nil || r.Time.Location() != time.UTC {
		return false
	}
	kind := slices.Index(kinds[:], s.member(`,"kind":`))
	r.Kind = Kind(max(kind, 0))
	r.ID, r.Edge, r.Remote = s.member(`,"id":`), s.member(`,"edge":`), s.member(`,"remote":`)
	r.Namespace, r.Verb, r.Path = s.member(`,"namespace":`), s.member(`,"verb":`), s.member(`,"path":`)
	r.Identity = Identity{Kind: s.member(`,"identity_kind":`), Name: s.member(`,"identity_name":`), ID: s.member(`,"identity_id":`)}
	r.CallerNamespace = s.member(`,"identity_namespace":`)
	if metadata := s.object(`,"identity_metadata":{`, nil); len(metadata) > 0 {
		r.Metadata = make(map[string]string, len(metadata))
		for _, f := range metadata {
			r.Metadata[f.Name] = f.Value
		}
	}
	r.Entity = s.member(`,"entity_id":`)
	r.Policies, r.IdentityPolicies = s.list(`,"policies":[`), s.list(`,"identity_policies":[`)
	r.Mount, r.MountType, r.Operation = s.member(`,"mount":`), s.member(`,"mount_type":`), s.member(`,"operation":`)
	r.Requested, r.RequestedVerb = s.member(`,"requested":`), s.member(`,"requested_verb":`)
	r.WrapTTL = time.Duration(s.number(`,"wrap_ttl_s":`)) * time.Second
	r.Sudo = s.skip(`,"sudo":true`)
	r.Decision, r.Error = s.member(`,"decision":`), s.member(`,"error":`)
	r.Duration = time.Duration(s.number(`,"duration_us":`)) * time.Microsecond
	r.Revision = s.member(`,"revision":`)
	r.Input = s.fields(`,"request_fields":{`, `,"request_hashed":{`)
	r.Fields = s.fields(`,"fields":{`, `,"hashed":{`)
	s.member(`,"node":`)
	s.number(`,"n":`)
	s.member(`,"prev":`)
	s.member(`,"sum":`)
	return s.ok && kind > 0 && s.rest == "}"
}

// scanner reads optional JSON members in a known order. After anything unexpected, ok is false.
type scanner struct {
	rest string
	ok   bool
}

func (s *scanner) skip(prefix string) (found bool) {
	s.rest, found = strings.CutPrefix(s.rest, prefix)
	return found
}

func (s *scanner) expect(prefix string) { s.ok = s.skip(prefix) && s.ok }

func (s *scanner) member(name string) string {
	if !s.skip(name) {
		return ""
	}
	return s.text()
}

func (s *scanner) text() string {
	quoted, escaped := s.rest, false
	s.expect(`"`)
	for i := 0; s.ok && i < len(s.rest) && s.rest[i] >= ' '; i++ {
		switch s.rest[i] {
		case '\\':
			escaped = true
			i++
		case '"':
			text := s.rest[:i]
			if s.rest = s.rest[i+1:]; escaped {
				var unescaped string
				s.ok = json.Unmarshal([]byte(quoted[:i+2]), &unescaped) == nil
				return unescaped
			}
			return text
		}
	}
	s.ok = false
	return ""
}

func (s *scanner) number(name string) int64 {
	if !s.skip(name) {
		return 0
	}
	i := 0
	for i < len(s.rest) && s.rest[i] >= '0' && s.rest[i] <= '9' {
		i++
	}
	n, err := strconv.ParseInt(s.rest[:i], 10, 64)
	s.ok = s.ok && err == nil && (i == 1 || s.rest[0] != '0')
	s.rest = s.rest[i:]
	return n
}

func (s *scanner) list(name string) (list []string) {
	if !s.skip(name) {
		return nil
	}
	for more := true; more && s.ok; more = s.skip(",") {
		list = append(list, s.text())
	}
	s.expect("]")
	return list
}

func (s *scanner) object(name string, fields []Field) []Field {
	if !s.skip(name) {
		return fields
	}
	for more := true; more && s.ok; more = s.skip(",") {
		name := s.text()
		s.expect(":")
		fields = append(fields, Field{Name: name, Value: s.text()})
	}
	s.expect("}")
	return fields
}

func (s *scanner) fields(clearObject, hashedObject string) []Field {
	clear := s.object(clearObject, nil)
	all := s.object(hashedObject, clear)
	s.ok = unhex(all[len(clear):]) && s.ok
	return all
}
