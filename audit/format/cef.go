package format

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

// appendCEF gives an event in ArcSight's Common Event Format, version 0.
func appendCEF(b []byte, e *Event) []byte {
	r, severity := e.Record, "3"
	if IsWarning(r) {
		severity = "6"
	}
	b = append(b, "CEF:0|Conclave|Conclave|"...)
	for _, field := range [...]string{e.Version, r.Kind.String() + ":" + action(r), action(r) + " " + Outcome(r), severity} {
		b = append(appendEscaped(b, field, '|'), '|')
	}
	b = strconv.AppendInt(append(b, "rt="...), r.Time.UnixMilli(), 10)
	add := func(key, value string) {
		if value != "" {
			b = appendEscaped(append(append(append(b, ' '), key...), '='), value, '=')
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
	labeled("cs4", "requestFields", fieldsText(input(r)))
	labeled("cs5", "eventId", e.UID)
	labeled("cs6", "entityId", cmp.Or(r.Entity, r.Field("issued_entity_id")))
	if e.N >= 0 {
		labeled("cn1", "sequence", strconv.FormatInt(e.N, 10))
	}
	if e.Truncated {
		labeled("cn2", "truncated", "1")
	}
	add("msg", fieldsText(output(r)))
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
