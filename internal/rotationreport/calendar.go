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

// Calendar writes an iCalendar file (RFC 5545) with an event on each day on which a secret is
// rotated, is due or expires, in UTC. The source tells its events from those of other clusters and
// namespaces in the same calendar. A later file of the same source moves events instead of adding
// them again.
func Calendar(w io.Writer, r *conclavev1.RotationReport, source string) error {
	var b bytes.Buffer
	property(&b, "BEGIN", "VCALENDAR")
	property(&b, "VERSION", "2.0")
	property(&b, "PRODID", "-//Conclave//Rotation//EN")
	property(&b, "X-WR-CALNAME", "Secret rotation")
	for _, s := range r.GetSecrets() {
		if s.GetPlanned() != nil {
			event(&b, r.GetTime(), s, s.GetPlanned(), source, "due", "Rotation: "+s.GetPath())
		} else {
			event(&b, r.GetTime(), s, s.GetDue(), source, "due", "Rotation due: "+s.GetPath())
		}
		event(&b, r.GetTime(), s, s.GetExpires(), source, "expires", "Expires: "+s.GetPath())
	}
	property(&b, "END", "VCALENDAR")
	_, err := w.Write(b.Bytes())
	return err
}

func event(b *bytes.Buffer, now *timestamppb.Timestamp, s *conclavev1.RotationState, at *timestamppb.Timestamp, source, kind, summary string) {
	if at == nil {
		return
	}
	day := at.AsTime()
	id := sha256.Sum256(fmt.Appendf(nil, "%q %q %s", source, s.GetPath(), kind))
	property(b, "BEGIN", "VEVENT")
	property(b, "UID", fmt.Sprintf("%x@conclave", id[:16]))
	property(b, "DTSTAMP", now.AsTime().Format("20060102T150405Z"))
	property(b, "DTSTART;VALUE=DATE", day.Format("20060102"))
	property(b, "DTEND;VALUE=DATE", day.AddDate(0, 0, 1).Format("20060102"))
	property(b, "SUMMARY", text(summary))
	property(b, "DESCRIPTION", text(description(s, day)))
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
