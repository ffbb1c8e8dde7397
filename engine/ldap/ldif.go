package ldap

import (
	"encoding/base64"
	"fmt"
	"strings"

	goldap "github.com/go-ldap/ldap/v3"

	"github.com/conclave-secrets/conclave/internal/directory"
)

// This file reads LDIF (RFC 2849). The library go-ldap/ldif is not used because it opens the files
// that values name, which would let the author of a role read the node's disk.

// record is the change of one entry.
type record struct {
	dn string
	// kind is add, modify or delete.
	kind string
	// changes are the modifications, or the attributes of a new entry.
	changes []goldap.Change
}

// line is an unfolded line. Errors give its number and never its text, which can hold a password.
type line struct {
	number      int
	name, value string
}

func (l line) errorf(format string, args ...any) error {
	return fmt.Errorf("line %d: %s", l.number, fmt.Sprintf(format, args...))
}

func (l line) is(name string) bool { return strings.EqualFold(l.name, name) }

func parseLDIF(text string) (records []record, err error) {
	blocks, err := splitLDIF(text)
	if err != nil {
		return nil, err
	}
	for _, lines := range blocks {
		if len(records) == 0 && len(lines) > 0 && lines[0].is("version") {
			lines = lines[1:]
		}
		if len(lines) == 0 {
			continue
		}
		r, err := parseRecord(lines)
		if err != nil {
			return nil, err
		}
		records = append(records, r)
	}
	return records, nil
}

var lineBreaks = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// splitLDIF returns the lines between blank lines.
func splitLDIF(text string) (blocks [][]line, err error) {
	physical := strings.Split(lineBreaks.Replace(strings.TrimPrefix(text, "\ufeff")), "\n")
	var block []line
	for i := 0; i < len(physical); i++ {
		if strings.TrimSpace(physical[i]) == "" {
			blocks, block = append(blocks, block), nil
			continue
		}
		number, parts := i+1, []string{physical[i]}
		for ; i+1 < len(physical) && strings.HasPrefix(physical[i+1], " ") && strings.TrimSpace(physical[i+1]) != ""; i++ {
			parts = append(parts, physical[i+1][1:])
		}
		if parts[0][0] == '#' {
			continue
		}
		l, err := parseLine(number, strings.Join(parts, ""))
		if err != nil {
			return nil, err
		}
		block = append(block, l)
	}
	return append(blocks, block), nil
}

// parseLine drops trailing blanks. RFC 2849 advises base64 for a value that ends with a space.
func parseLine(number int, text string) (line, error) {
	name, value, hasColon := strings.Cut(strings.TrimRight(text, " \t"), ":")
	l := line{number, name, strings.TrimLeft(value, " \t")}
	switch {
	case name == "-" && !hasColon:
	case !hasColon || directory.CheckAttribute("", name) != nil:
		return l, l.errorf(`expected "attribute: value", without indentation`)
	case strings.HasPrefix(value, "<"):
		return l, l.errorf("values cannot be read from URLs")
	case strings.HasPrefix(value, ":"):
		decoded, err := base64.StdEncoding.DecodeString(strings.TrimSpace(value[1:]))
		if err != nil {
			return l, l.errorf(`a value after "::" must be base64`)
		}
		l.value = string(decoded)
	}
	return l, nil
}

func parseRecord(lines []line) (r record, err error) {
	first, rest := lines[0], lines[1:]
	if !first.is("dn") || first.value == "" || directory.CheckDN("", first.value) != nil {
		return r, first.errorf(`a record must start with "dn:" and a distinguished name`)
	}
	r = record{dn: first.value, kind: "add"}
	if len(rest) > 0 && rest[0].is("changetype") {
		r.kind, rest = strings.ToLower(rest[0].value), rest[1:]
	}
	for _, l := range rest {
		switch {
		case l.is("control"):
			return r, l.errorf("controls are not supported")
		case l.is("dn"), l.is("changetype"):
			return r, l.errorf("separate records with a blank line, and put changetype directly after dn")
		}
	}
	switch r.kind {
	case "add", "delete":
		r.changes = parseAttributes(rest)
	case "modify":
		r.changes, err = parseModifications(rest)
	default:
		return r, first.errorf("changetype must be add, modify or delete")
	}
	if err == nil && (len(r.changes) == 0) != (r.kind == "delete") {
		err = first.errorf("a record needs attributes, unless its changetype is delete, which allows none")
	}
	return r, err
}

func parseAttributes(lines []line) (changes []goldap.Change) {
	index := map[string]int{}
	for _, l := range lines {
		if l.is("-") {
			continue
		}
		key := strings.ToLower(l.name)
		if _, seen := index[key]; !seen {
			index[key] = len(changes)
			changes = append(changes, goldap.Change{Modification: goldap.PartialAttribute{Type: l.name}})
		}
		attribute := &changes[index[key]].Modification
		attribute.Vals = append(attribute.Vals, l.value)
	}
	return changes
}

var operations = map[string]uint{"add": goldap.AddAttribute, "delete": goldap.DeleteAttribute, "replace": goldap.ReplaceAttribute}

func parseModifications(lines []line) (changes []goldap.Change, err error) {
	var open *goldap.PartialAttribute
	for _, l := range lines {
		switch operation, known := operations[strings.ToLower(l.name)]; {
		case l.is("-"):
			open = nil
		case open != nil && l.is(open.Type):
			open.Vals = append(open.Vals, l.value)
		case open != nil:
			return nil, l.errorf(`expected a value of the modified attribute, or "-"`)
		case !known || directory.CheckAttribute("", l.value) != nil:
			return nil, l.errorf(`expected "add:", "delete:" or "replace:" with an attribute`)
		default:
			changes = append(changes, goldap.Change{Operation: operation, Modification: goldap.PartialAttribute{Type: l.value}})
			open = &changes[len(changes)-1].Modification
		}
	}
	return changes, nil
}
