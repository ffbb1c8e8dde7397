package evidencepack

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"testing"
)

func TestGeneratedRowsAreWrittenLikeStoredOnes(t *testing.T) {
	t.Parallel()
	for _, count := range []int{0, 1, printedRows, 3 * printedRows} {
		stored, generated := NewTable("t", "]}", "a", "b"), NewTable("t", "]}", "a", "b")
		for i := range count {
			stored.Add(fmt.Sprint(i), hostile+"]}")
		}
		for rows := range slices.Chunk(stored.Rows, 10) {
			generated.Generate(len(rows), slices.Values(rows))
		}
		packWith := func(table *Table) *Pack {
			p := samplePack("text")
			p.Items[0].Tables = append(p.Items[0].Tables, table)
			return p
		}
		_, want := archiveOf(t, packWith(stored))
		_, got := archiveOf(t, packWith(generated))
		const item = "items/" + PolicyItem
		want[item+".json"].Data = append(must(json.Marshal(packWith(stored).Items[0])), '\n')
		for _, name := range []string{"report.html", item + ".json", item + "/t.csv"} {
			if !bytes.Equal(got[name].Data, want[name].Data) {
				t.Errorf("%d rows: %s is\n%s\nwant\n%s", count, name, got[name].Data, want[name].Data)
			}
		}
	}
}
