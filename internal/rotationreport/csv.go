package rotationreport

import (
	"cmp"
	"encoding/csv"
	"io"
	"iter"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// byteOrderMark tells spreadsheets that the file is in UTF-8. Excel reads it as Latin-1 otherwise.
const byteOrderMark = "\ufeff"

// CSV writes a line for each secret, in the order of the report. Times are in UTC, in a form that
// spreadsheets recognise.
func CSV(w io.Writer, r *conclavev1.RotationReport) error {
	rows := [][]string{{
		"path", "class", "owner", "environment", "notes", "rotated", "due", "expires", "last_read", "policy",
		"exception_reason", "exception_expires", "exception_requested_by", "exception_approved_by", "failure",
		"sensitivity", "kind", "incident", "obstacle", "weakened",
	}}
	for _, s := range r.GetSecrets() {
		x := s.GetException()
		rows = append(rows, []string{
			cell(s.GetPath()), cell(s.GetClass()), cell(s.GetOwner()), cell(s.GetEnvironment()), cell(strings.Join(s.GetNotes(), ", ")),
			stamp(cmp.Or(s.GetOldest(), s.GetRotated())), stamp(s.GetDue()), stamp(s.GetExpires()), stamp(s.GetLastRead()), cell(s.GetPolicy()),
			cell(x.GetReason()), stamp(x.GetExpires()), cell(x.GetRequestedBy()), cell(x.GetApprovedBy()), cell(s.GetFailure()),
			cell(s.GetSensitivity()), cell(s.GetKind()), cell(s.GetCompromised().GetIncident()), cell(s.GetObstacle()), cell(s.GetWeakened()),
		})
	}
	return writeRows(w, rows)
}

// InventoryCSV is CSV for the inventory.
func InventoryCSV(w io.Writer, all *conclavev1.Inventory) error {
	rows := [][]string{{
		"path", "kind", "class", "owner", "environment", "sensitivity", "inherited", "changed", "expires", "generation",
		"parent", "holder", "abilities", "deleted", "compromised", "incident",
	}}
	for _, e := range all.GetCredentials() {
		rows = append(rows, []string{
			cell(e.GetPath()), cell(e.GetKind()), cell(e.GetClass()), cell(e.GetOwner()), cell(e.GetEnvironment()), cell(e.GetSensitivity()),
			cell(strings.Join(e.GetInherited(), ", ")), stamp(e.GetChanged()), stamp(e.GetExpires()), strconv.FormatUint(e.GetGeneration(), 10),
			cell(e.GetParent()), cell(e.GetHolder()), cell(strings.Join(e.GetAbilities(), ", ")), strconv.FormatBool(e.GetDeleted()),
			stamp(e.GetCompromised().GetTime()), cell(e.GetCompromised().GetIncident()),
		})
	}
	return writeRows(w, rows)
}

// TableCSV writes any table in the same way, so that no cell becomes a formula.
func TableCSV(w io.Writer, header []string, rows iter.Seq[[]string]) error {
	if err := writeRows(w, [][]string{header}); err != nil {
		return err
	}
	out := csv.NewWriter(w)
	var cells []string
	for row := range rows {
		cells = cells[:0]
		for _, text := range row {
			cells = append(cells, cell(text))
		}
		if err := out.Write(cells); err != nil {
			return err
		}
	}
	out.Flush()
	return out.Error()
}

func writeRows(w io.Writer, rows [][]string) error {
	if _, err := io.WriteString(w, byteOrderMark); err != nil {
		return err
	}
	return csv.NewWriter(w).WriteAll(rows)
}

// formula finds what a spreadsheet calculates: a cell that begins with such a character, in ASCII
// or full width. Where a comma is for decimals, cells are split at semicolons, some at tabs, so
// that each of these can begin one.
var formula = lazyregexp.New(`(^|[;\t\r\n])([\s"]*[=+\-@＝＋－＠]|[\t\r\n])`)

// cell puts an apostrophe before what would be a formula. Spreadsheets take it for the sign of a
// text.
func cell(text string) string {
	if text == "" || ('a' <= text[0] && text[0] <= 'z' || '0' <= text[0] && text[0] <= '9') && !strings.ContainsAny(text, ";\t\r\n") {
		return text // most cells, and much faster
	}
	return formula.ReplaceAllString(text, "$1'$2")
}

func stamp(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return t.AsTime().Format(time.DateTime)
}
