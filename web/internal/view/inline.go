package view

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/conclave-secrets/conclave/internal/span"
)

// Tone is the color of a state. It is never the only sign of that state.
type Tone string

// The tones.
const (
	Neutral Tone = "neutral"
	Good    Tone = "good"
	Warn    Tone = "warn"
	Bad     Tone = "bad"
)

// Span is a piece of text, a link or a button. Without text it renders nothing.
type Span struct {
	Text, Class, Href, Title string
	// Label replaces the text for a screen reader.
	Label string
	// Dim precedes the text in a weaker color.
	Dim string
	// Do makes a button that posts this action to Href.
	Do string
	// Denial disables a button, and says why.
	Denial string
	// InForm makes Do submit the form around the button.
	InForm bool
}

// Cell is a sequence of spans.
type Cell []Span

// CellOf converts a Cell, a Span or anything printable.
func CellOf(content any) Cell {
	switch c := content.(type) {
	case Cell:
		return c
	case Span:
		return Cell{c}
	}
	return Cell{Text(fmt.Sprint(content))}
}

// IsEmpty reports whether the cell renders nothing.
func (c Cell) IsEmpty() bool {
	return !slices.ContainsFunc(c, func(s Span) bool { return s.Text != "" })
}

// Text returns plain text.
func Text(text string) Span { return Span{Text: text} }

// Muted returns secondary text.
func Muted(text string) Span { return Span{Text: text, Class: "muted"} }

// Detail returns secondary text on a line of its own.
func Detail(text string) Span { return Span{Text: text, Class: "detail"} }

// Mono returns an identifier.
func Mono(text string) Span { return Span{Text: text, Class: "mono"} }

// Path returns a path with its last segment emphasized.
func Path(text string) Span {
	i := strings.LastIndexByte(strings.TrimSuffix(text, "/"), '/') + 1
	return Span{Dim: text[:i], Text: text[i:], Class: "mono path"}
}

// Tag returns a label.
func Tag(text string) Span { return Span{Text: text, Class: "tag"} }

// Badge returns a state.
func Badge(tone Tone, text string) Span { return Span{Text: text, Class: "badge " + string(tone)} }

// Masked stands for a secret value that is not in the page.
func Masked() Span { return Span{Text: "••••••••••••", Class: "mono muted"} }

// Dots is Masked for a narrow place.
func Dots() Span { return Span{Text: "••••••", Class: "mono muted", Title: "Set"} }

// Setting returns a value that is no secret. A long one is cut off, and has a tooltip.
func Setting(value string) Span { return Span{Text: value, Class: "mono setting", Title: value} }

// Revealed returns a secret value, which a script removes after 30 seconds.
func Revealed(value string) Span {
	if value == "" {
		return Muted("empty")
	}
	return Span{Text: value, Class: "mono revealed"}
}

// Button returns a link that looks like a button.
func Button(text, href string) Span { return Span{Text: text, Href: href, Class: "button"} }

// Post returns a button that posts an action.
func Post(text, href, do string) Span { return Span{Text: text, Href: href, Do: do, Class: "button"} }

// To makes the span a link.
func (s Span) To(href string) Span {
	s.Href = href
	return s
}

// About tells a screen reader which of many equal buttons this is.
func (s Span) About(subject string) Span {
	s.Label = s.Text + " " + subject
	return s
}

// Primary marks the main action of a page.
func (s Span) Primary() Span { return s.with("primary") }

// Danger marks a destructive action.
func (s Span) Danger() Span { return s.with("danger") }

// Quiet marks a button that a grid shows only in the row with the pointer or the focus.
func (s Span) Quiet() Span { return s.with("quiet") }

// Copying marks a button whose response a script copies to the clipboard.
func (s Span) Copying() Span { return s.with("copy") }

// Automatic marks a button that a script presses when its page opens. Its action must change
// nothing, and reveal no credential.
func (s Span) Automatic() Span { return s.with("automatic") }

// Production marks the tag of such an environment.
func (s Span) Production() Span { return s.with("production") }

func (s Span) with(class string) Span {
	s.Class += " " + class
	return s
}

// WithinForm makes a button send the fields of its form, so that the next page can keep them.
func (s Span) WithinForm() Span {
	s.InForm = true
	return s
}

// Unless disables a button if there is a denial.
func (s Span) Unless(denial string) Span {
	s.Denial = denial
	return s
}

// If returns nothing unless the condition is true.
func (s Span) If(condition bool) Span {
	if !condition {
		return Span{}
	}
	return s
}

// Time returns the distance from now, with the exact time as a tooltip.
func Time(at *timestamppb.Timestamp) Span {
	if at == nil {
		return Span{}
	}
	return Span{Text: distance(time.Until(at.AsTime())), Title: span.Date(at.AsTime()), Class: "time"}
}

// Date returns the exact time.
func Date(at *timestamppb.Timestamp) Span {
	return Span{Text: span.Date(at.AsTime()), Class: "time"}.If(at != nil)
}

func distance(d time.Duration) string {
	const day = 24 * time.Hour
	var text string
	switch size := d.Abs(); {
	case size < time.Minute:
		return "just now"
	case size < time.Hour:
		text = fmt.Sprintf("%dm", size/time.Minute)
	case size < 2*day:
		text = fmt.Sprintf("%dh", size.Round(time.Hour)/time.Hour)
	default:
		text = fmt.Sprintf("%dd", size.Round(day)/day)
	}
	if d < 0 {
		return text + " ago"
	}
	return "in " + text
}
