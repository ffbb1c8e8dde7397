package view

import (
	"net/url"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// Form posts to Action, or else to its own page.
type Form struct {
	Action string
	// Blocks precede the fields.
	Blocks []Block
	Fields []Field
	// Entries edit the fields of a secret.
	Entries []Entry
	// More are folded away.
	More       []Field
	MoreTitle  string
	MoreButton Submit
	Review     *Review
	Buttons    []Submit
	// Filter makes a compact form that puts its fields in the URL.
	Filter        bool
	Cancel, Error string
	// Command does the same in the CLI. A script replaces each {name} with that field's value, and
	// each {name?--flag} with the flag if that box is checked. {name?--flag=} is the flag with the
	// value, unless that is empty.
	Command string
}

// Control is the kind of a form field. The zero value is a line of text.
type Control string

// The controls. File is a text area that a file can be dropped on, and Editor one with line
// numbers. Checks allows several of the options.
const (
	Hidden   Control = "hidden"
	Password Control = "password"
	Area     Control = "area"
	Editor   Control = "editor"
	File     Control = "file"
	Select   Control = "select"
	Checks   Control = "checks"
)

// Field is a labeled control.
type Field struct {
	Control                               Control
	Name, Label, Value, Help, Placeholder string
	Autocomplete                          string
	Options, Checked                      []string
	Required, Focus, Mono                 bool
	ReadOnly, Numeric                     bool
}

// IsChecked reports whether an option of Checks is selected.
func (f Field) IsChecked(option string) bool { return slices.Contains(f.Checked, option) }

// Entry is a field of a secret. Mode is one of Modes.
type Entry struct {
	Key, Value, Mode string
	// Stored is the name of an existing field, and Current its value if the person asked for it.
	Stored  string
	Current Cell
}

// What an Entry does with its value. Auto chooses AsText or AsJSON by the stored value.
const (
	Auto    = "Auto"
	AsText  = "Text"
	AsJSON  = "JSON"
	AsEmpty = "Empty"
	Removed = "Remove"
)

// Modes lists the choices for Mode. An existing field has a checkbox for Removed.
func (e Entry) Modes() []string {
	if e.Stored != "" {
		return []string{Auto, AsText, AsJSON, AsEmpty}
	}
	return []string{AsText, AsJSON, AsEmpty, Removed}
}

// Submit is a button that sends Do as the field "do".
type Submit struct {
	Text, Do, Denial  string
	Secondary, Danger bool
}

// Refill shows the submitted values again, except passwords.
func (f *Form) Refill(values url.Values) {
	for _, fields := range [][]Field{f.Fields, f.More} {
		for i := range fields {
			field := &fields[i]
			if field.Checked = values[field.Name]; field.Control != Password && values.Has(field.Name) {
				field.Value = values.Get(field.Name)
			}
		}
	}
}

// HasPasted reports whether More holds a file, which must then be visible.
func (f *Form) HasPasted() bool {
	return slices.ContainsFunc(f.More, func(field Field) bool { return field.Control == File && field.Value != "" })
}

var placeholder = lazyregexp.New(`\{(\w+)(\.\.\.)?\}`)

var optionalFlag = lazyregexp.New(`\{\w+\?(--[\w-]+)\}`)

var optionalValue = lazyregexp.New(`\{(\w+)(?:\.\.\.)?\?(--[\w-]+)=\}`)

// Example is Command for a browser without scripts.
func (f *Form) Example() string {
	command := optionalValue.ReplaceAllString(f.Command, " [$2 {$1}]")
	return placeholder.ReplaceAllStringFunc(optionalFlag.ReplaceAllString(command, " [$1]"), func(name string) string { return strings.ToUpper(strings.Trim(name, "{}")) })
}

// Search is a search box. It sends its text as "q".
type Search struct{ Action, Label, Query string }

func (*Form) template() string  { return "form" }
func (Search) template() string { return "search" }
