package evidencepack

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"iter"
	"slices"
)

// writeJSON encodes one row at a time, because a json.Encoder keeps its whole output in memory.
func (it *Item) writeJSON(w io.Writer) error {
	if len(it.Tables) == 0 {
		return json.NewEncoder(w).Encode(it)
	}
	out, head := jsonWriter{bufio.NewWriter(w)}, *it
	head.Tables = []*Table{}
	writeFilled(out, head, slices.Values(it.Tables), func(t *Table) {
		writeFilled(out, NewTable(t.Name, t.Title, t.Columns...), t.all, func(row []string) { out.value(row, "") })
	})
	out.text("\n")
	return out.Flush()
}

// writeFilled writes a struct whose last field is an empty list, with the elements in that list.
func writeFilled[T any](out jsonWriter, head any, elements iter.Seq[T], write func(T)) {
	const end = "]}"
	out.value(head, end)
	separator := ""
	for element := range elements {
		out.text(separator)
		write(element)
		separator = ","
	}
	out.text(end)
}

// jsonWriter leaves errors to Flush.
type jsonWriter struct{ *bufio.Writer }

func (w jsonWriter) text(s string) { _, _ = w.WriteString(s) }

func (w jsonWriter) value(v any, withoutSuffix string) {
	encoded, _ := json.Marshal(v) // only strings and numbers
	_, _ = w.Write(bytes.TrimSuffix(encoded, []byte(withoutSuffix)))
}
