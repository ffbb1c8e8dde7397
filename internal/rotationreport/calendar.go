package rotationreport

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Calendar writes an iCalendar file (RFC 5545) with an event at each time at which a secret is
// rotated, is due or expires. Calendar programs show it in the viewer's time zone. The source tells
// its events from those of other clusters and namespaces in the same calendar. A later file of the
// same source moves events instead of adding them again. Events after until are left out, unless
// that is the zero time.
func Calendar(w io.Writer, r *conclavev1.RotationReport, source string, until time.Time) error {
	var b bytes.Buffer
	add := func(s *conclavev1.RotationState, at *timestamppb.Timestamp, kind, summary string) {
		if at != nil && (until.IsZero() || !at.AsTime().After(until)) {
			event(&b, r.GetTime(), s, at, source, kind, summary+s.GetPath())
		}
	}
	property(&b, "BEGIN", "VCALENDAR")
	property(&b, "VERSION", "2.0")
	property(&b, "PRODID", "-//Conclave//Rotation//EN")
	property(&b, "X-WR-CALNAME", "Secret rotation")
	b.WriteString(utcZone)
	for _, s := range r.GetSecrets() {
		if s.GetPlanned() != nil {
			add(s, s.GetPlanned(), "due", "Rotation: ")
		} else {
			add(s, s.GetDue(), "due", "Rotation due: ")
		}
		add(s, s.GetExpires(), "expires", "Expires: ")
	}
	property(&b, "END", "VCALENDAR")
	_, err := w.Write(b.Bytes())
	return err
}

// utcZone is there because a calendar needs a component even without events (section 3.6).
const utcZone = "BEGIN:VTIMEZONE\r\nTZID:UTC\r\nBEGIN:STANDARD\r\nDTSTART:19700101T000000\r\nTZOFFSETFROM:+0000\r\nTZOFFSETTO:+0000\r\nEND:STANDARD\r\nEND:VTIMEZONE\r\n"

// sequenceStart is 2020. SEQUENCE counts the seconds since then, so that it increases with each
// file and fits into 32 bits until 2088.
const sequenceStart = 1577836800

const dateTime = "20060102T150405Z"

func event(b *bytes.Buffer, now *timestamppb.Timestamp, s *conclavev1.RotationState, at *timestamppb.Timestamp, source, kind, summary string) {
	id := sha256.Sum256(fmt.Appendf(nil, "%q %q %s", source, s.GetPath(), kind))
	property(b, "BEGIN", "VEVENT")
	property(b, "UID", fmt.Sprintf("%x@conclave", id[:16]))
	property(b, "DTSTAMP", now.AsTime().Format(dateTime))
	property(b, "SEQUENCE", fmt.Sprint(max(now.GetSeconds()-sequenceStart, 0)))
	property(b, "DTSTART", at.AsTime().Format(dateTime))
	property(b, "DURATION", "PT15M")
	property(b, "SUMMARY", text(summary))
	property(b, "DESCRIPTION", text(description(s, at.AsTime())))
	property(b, "TRANSP", "TRANSPARENT") // nobody is busy for it
	property(b, "END", "VEVENT")
}

func description(s *conclavev1.RotationState, at time.Time) string {
	lines := []string{at.Format("2006-01-02 15:04:05 UTC")}
	for _, fact := range [][2]string{
		{"Class", s.GetClass()}, {"Owner", s.GetOwner()}, {"Environment", s.GetEnvironment()}, {"Policy", s.GetPolicy()}, {"Notes", strings.Join(s.GetNotes(), ", ")},
	} {
		if fact[1] != "" {
			lines = append(lines, fact[0]+": "+fact[1])
		}
	}
	return strings.Join(lines, "\n")
}

var escapes = strings.NewReplacer(`\`, `\\`, ";", `\;`, ",", `\,`, "\r\n", `\n`, "\n", `\n`)

// text escapes a value of type TEXT (section 3.3.11), which may have no control characters.
func text(value string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, escapes.Replace(value))
}

// property writes a content line. Those of more than 75 bytes go on in the next line, after a space
// (section 3.1), and no character is split.
func property(b *bytes.Buffer, name, value string) {
	length := 0
	for _, r := range name + ":" + value {
		size := utf8.RuneLen(r)
		if length+size > 75 {
			b.WriteString("\r\n ")
			length = 1
		}
		b.WriteRune(r)
		length += size
	}
	b.WriteString("\r\n")
}
