package format

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/audit"
)

var cefSeverities = [...]string{Info: "3", Warning: "6", High: "8"}

// cefLimit is the length that CEF's dictionary allows for the value of a key.
func cefLimit(key string) int {
	switch key {
	case "app":
		return 31
	case "externalId":
		return 40
	case "act":
		return 63
	case "dvchost":
		return 100
	case "cs1", "cs2", "cs3", "cs4", "cs5", "cs6":
		return 4000
	}
	return 1023
}

func cut(s string, most int) string {
	if len(s) <= most {
		return s
	}
	return strings.ToValidUTF8(s[:most-len("...")], "") + "..."
}

// fieldsWithin is fieldsText with a limit. It shortens the longest values and then drops the last
// fields, so that the text stays JSON.
func fieldsWithin(fields []audit.Field, limit int) (text string, truncated bool) {
	const shortest = 16
	if text = fieldsText(fields); len(text) <= limit {
		return text, false
	}
	fields = slices.Clone(fields)
	for most := limit; len(text) > limit; text = fieldsText(fields) {
		if most == shortest {
			fields = fields[:len(fields)*3/4]
		}
		most = max(most*3/4, shortest)
		for i := range fields {
			fields[i].Value = cut(fields[i].Value, most)
		}
	}
	return text, true
}

// appendCEF gives an event in ArcSight's Common Event Format, version 0.
func appendCEF(b []byte, e *Event) []byte {
	r, truncated := withActor(e.Record), e.Truncated
	b = append(b, "CEF:0|Conclave|Conclave|"...)
	for _, field := range [...]string{e.Version, r.Kind.String() + ":" + action(r), action(r) + " " + Outcome(r), cefSeverities[SeverityOf(r)]} {
		b = append(appendEscaped(b, field, '|'), '|')
	}
	b = strconv.AppendInt(append(b, "rt="...), r.Time.UnixMilli(), 10)
	add := func(key, value string) {
		if value != "" {
			truncated = truncated || len(value) > cefLimit(key)
			b = appendEscaped(append(append(append(b, ' '), key...), '='), cut(value, cefLimit(key)), '=')
		}
	}
	labeled := func(key, label, value string) {
		if value != "" {
			add(key+"Label", label)
			add(key, value)
		}
	}
	add("dvchost", e.Node)
	add("externalId", r.ID)
	ip, port := source(r)
	if strings.Contains(ip, ":") {
		labeled("c6a2", "Source IPv6 Address", ip)
	} else {
		add("src", ip)
	}
	if port > 0 {
		add("spt", strconv.FormatInt(port, 10))
	}
	add("app", protocol(r))
	add("suser", user(r))
	add("suid", r.Identity.ID)
	add("act", action(r))
	add("request", r.Path)
	add("outcome", Outcome(r))
	add("reason", r.Error)
	labeled("cs1", "namespace", r.Namespace)
	labeled("cs2", "mount", r.Mount)
	labeled("cs3", "policies", strings.Join(policies(r), ","))
	request, requestCut := fieldsWithin(input(r), cefLimit("cs4"))
	message, messageCut := fieldsWithin(output(r), cefLimit("msg"))
	labeled("cs4", "requestFields", request)
	labeled("cs5", "eventId", e.UID)
	labeled("cs6", "entityId", cmp.Or(r.Entity, r.Field("issued_entity_id")))
	if e.N >= 0 {
		labeled("cn1", "sequence", strconv.FormatInt(e.N, 10))
	}
	if truncated || requestCut || messageCut {
		labeled("cn2", "truncated", "1")
	}
	add("msg", message)
	return b
}

// appendEscaped escapes the backslash and the separator: "|" in the header, "=" in an extension.
// Only an extension has escapes for line ends. Other characters that do not print become text.
func appendEscaped(b []byte, s string, separator rune) []byte {
	for _, c := range s {
		switch {
		case c == '\\', c == separator:
			b = append(b, '\\', byte(c))
		case c == '\n' && separator == '=':
			b = append(b, `\n`...)
		case c == '\r' && separator == '=':
			b = append(b, `\r`...)
		case strconv.IsPrint(c):
			b = utf8.AppendRune(b, c)
		default:
			b = fmt.Appendf(b, `\\u%04x`, c)
		}
	}
	return b
}
