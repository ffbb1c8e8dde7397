package audit

import (
	"encoding/hex"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf16"
	"unicode/utf8"
)

// hashPrefix is what other secrets managers put before their keyed hashes too, so searches carry
// over.
const hashPrefix = "hmac-sha256:"

// appendRecord appends r as a JSON object without its closing brace, which follows the fields of
// its place in the log. Order and spelling are fixed: equal records have equal bytes.
func appendRecord(b []byte, r *Record) []byte {
	b = appendTime(append(b, `{"time":"`...), r.Time)
	b = append(b, `","kind":"`...)
	b = append(b, r.Kind.String()...)
	b = append(b, '"')
	b = appendMember(b, `,"id":`, r.ID)
	b = appendMember(b, `,"edge":`, r.Edge)
	b = appendMember(b, `,"remote":`, r.Remote)
	b = appendMember(b, `,"namespace":`, r.Namespace)
	b = appendMember(b, `,"verb":`, r.Verb)
	b = appendMember(b, `,"path":`, r.Path)
	b = appendMember(b, `,"identity_kind":`, r.Identity.Kind)
	b = appendMember(b, `,"identity_name":`, r.Identity.Name)
	b = appendMember(b, `,"identity_id":`, r.Identity.ID)
	b = appendMember(b, `,"identity_namespace":`, r.CallerNamespace)
	b = appendMetadata(b, r.Metadata)
	b = appendMember(b, `,"entity_id":`, r.Entity)
	b = appendList(b, `,"policies":[`, r.Policies)
	b = appendList(b, `,"identity_policies":[`, r.IdentityPolicies)
	b = appendMember(b, `,"mount":`, r.Mount)
	b = appendMember(b, `,"mount_type":`, r.MountType)
	b = appendMember(b, `,"operation":`, r.Operation)
	b = appendMember(b, `,"requested":`, r.Requested)
	b = appendMember(b, `,"requested_verb":`, r.RequestedVerb)
	if seconds := int64(r.WrapTTL / time.Second); seconds != 0 {
		b = strconv.AppendInt(append(b, `,"wrap_ttl_s":`...), seconds, 10)
	}
	if r.Sudo {
		b = append(b, `,"sudo":true`...)
	}
	b = appendMember(b, `,"decision":`, r.Decision)
	b = appendMember(b, `,"error":`, r.Error)
	if us := r.Duration.Microseconds(); us != 0 {
		b = strconv.AppendInt(append(b, `,"duration_us":`...), us, 10)
	}
	b = appendMember(b, `,"revision":`, r.Revision)
	b = appendFields(b, `,"request_fields":{`, `,"request_hashed":{`, r.Input)
	return appendFields(b, `,"fields":{`, `,"hashed":{`, r.Fields)
}

// AppendJSON appends the record as the log spells it, without its place in the log.
func (r *Record) AppendJSON(b []byte) []byte { return append(appendRecord(b, r), '}') }

// AppendString appends a JSON string in which every character that does not print is escaped.
func AppendString(b []byte, s string) []byte { return appendString(b, s) }

// AppendTime appends a time as the log spells it: RFC 3339 in UTC, with microseconds.
func AppendTime(b []byte, t time.Time) []byte { return appendTime(b, t) }

func appendList(b []byte, member string, list []string) []byte {
	for i, s := range list {
		b = appendString(append(b, opening(i, member)...), s)
	}
	if len(list) > 0 {
		b = append(b, ']')
	}
	return b
}

// A token's creator chooses its metadata, and each of the token's records repeats it.
const (
	maxMetadataKeys  = 16
	maxMetadataBytes = 128
)

func appendMetadata(b []byte, metadata map[string]string) []byte {
	if len(metadata) == 0 {
		return b
	}
	keys := make([]string, 0, maxMetadataKeys)
	for key := range metadata {
		if len(key) <= maxMetadataBytes {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	for i, key := range keys[:min(len(keys), maxMetadataKeys)] {
		value := metadata[key]
		if len(value) > maxMetadataBytes {
			value = strings.ToValidUTF8(value[:maxMetadataBytes], "") + "..."
		}
		b = appendString(append(b, opening(i, `,"identity_metadata":{`)...), key)
		b = appendString(append(b, ':'), value)
	}
	if len(keys) > 0 {
		b = append(b, '}')
	}
	return b
}

// appendFields keeps clear values and hashes in objects of their own, so that no clear value can
// pose as a hash.
func appendFields(b []byte, clearObject, hashedObject string, fields []Field) []byte {
	clear, hashed := 0, 0
	for i := range fields {
		if f := &fields[i]; f.Hash == nil {
			b = appendString(append(b, opening(clear, clearObject)...), f.Name)
			b = appendString(append(b, ':'), f.Value)
			clear++
		}
	}
	if clear > 0 {
		b = append(b, '}')
	}
	for i := range fields {
		if f := &fields[i]; f.Hash != nil {
			b = appendString(append(b, opening(hashed, hashedObject)...), f.Name)
			b = append(b, `:"`+hashPrefix...)
			b = append(hex.AppendEncode(b, f.Hash), '"')
			hashed++
		}
	}
	if hashed > 0 {
		b = append(b, '}')
	}
	return b
}

func opening(before int, object string) string {
	if before == 0 {
		return object
	}
	return ","
}

func appendMember(b []byte, name, value string) []byte {
	if value == "" {
		return b
	}
	return appendString(append(b, name...), value)
}

// appendTime appends t in RFC 3339, in UTC, always with six digits of the second. It is three times
// as fast as time.AppendFormat.
func appendTime(b []byte, t time.Time) []byte {
	t = t.UTC()
	year, month, day := t.Date()
	hour, minute, second := t.Clock()
	b = append(b, "0000-00-00T00:00:00.000000Z"...)
	s := b[len(b)-27:]
	digits(s[0:4], year)
	digits(s[5:7], int(month))
	digits(s[8:10], day)
	digits(s[11:13], hour)
	digits(s[14:16], minute)
	digits(s[17:19], second)
	digits(s[20:26], t.Nanosecond()/1000)
	return b
}

func digits(s []byte, n int) {
	for i := len(s) - 1; i >= 0; i-- {
		s[i] = byte('0' + n%10)
		n /= 10
	}
}

// plain marks the bytes that stand for themselves.
var plain = func() (t [256]bool) {
	for c := ' '; c <= '~'; c++ {
		t[c] = c != '"' && c != '\\'
	}
	return t
}()

// appendString appends s as a JSON string. Whatever does not print is escaped, not only what JSON
// asks for: a path or a user agent cannot begin a new line, steer the terminal of who reads the
// log, or turn text around.
func appendString(b []byte, s string) []byte {
	b = append(b, '"')
	start := 0
	for i := 0; i < len(s); {
		if plain[s[i]] {
			i++
			continue
		}
		r, size := utf8.DecodeRuneInString(s[i:])
		if size > 1 && strconv.IsPrint(r) {
			i += size
			continue
		}
		b = appendEscape(append(b, s[start:i]...), r)
		i += size
		start = i
	}
	return append(append(b, s[start:]...), '"')
}

func appendEscape(b []byte, r rune) []byte {
	if r == '"' || r == '\\' {
		return append(b, '\\', byte(r))
	}
	if high, low := utf16.EncodeRune(r); high != utf8.RuneError {
		return appendUnit(appendUnit(b, high), low)
	}
	return appendUnit(b, r)
}

func appendUnit(b []byte, r rune) []byte {
	const hex = "0123456789abcdef"
	return append(b, '\\', 'u', hex[r>>12&15], hex[r>>8&15], hex[r>>4&15], hex[r&15])
}
