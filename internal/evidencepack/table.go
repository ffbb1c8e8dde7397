package evidencepack

import (
	"io"
	"strconv"

	"github.com/conclave-secrets/conclave/internal/rotationreport"
)

// Table holds the data behind a result.
type Table struct {
	// Name is part of the name of its CSV file.
	Name    string     `json:"name"`
	Title   string     `json:"title"`
	Columns []string   `json:"columns"`
	Rows    [][]string `json:"rows"`
	// Unprinted is how many of the last columns the report leaves out, such as signatures.
	Unprinted int `json:"-"`
}

// NewTable returns a table without rows.
func NewTable(name, title string, columns ...string) *Table {
	return &Table{Name: name, Title: title, Columns: columns, Rows: [][]string{}}
}

// Add appends a row with one cell for each column.
func (t *Table) Add(cells ...string) { t.Rows = append(t.Rows, cells) }

func (t *Table) writeCSV(w io.Writer) error { return rotationreport.TableCSV(w, t.Columns, t.Rows) }

// resultTable has a row for each violation and gap of an item, or one row that says met.
func (it *Item) resultTable() *Table {
	t := NewTable("", "", "result", "namespace", "object", "problem", "fix", "accepted")
	for _, v := range it.Violations {
		t.Add(v.Result(), v.Namespace, v.Object, v.Problem, v.Fix, v.Accepted)
	}
	for _, gap := range it.Gaps {
		t.Add(NoEvidence, "", "", gap, "", "")
	}
	if it.Result == Met {
		t.Add(Met, "", "", "", "", "")
	}
	return t
}

func (p *Pack) daysTable() *Table {
	t := NewTable("", "", "date", "item", "result", "violations")
	for _, it := range p.Items {
		for _, d := range it.Days {
			t.Add(d.Date, it.Name, d.Result, strconv.Itoa(int(d.Violations)))
		}
	}
	return t
}
