package view

// Card frames blocks under a heading.
type Card struct {
	Title, Note string
	Actions     Cell
	Blocks      []Block
}

// NewCard returns a card.
func NewCard(title string, blocks ...Block) *Card { return &Card{Title: title, Blocks: blocks} }

// Add appends blocks, and returns the card.
func (c *Card) Add(blocks ...Block) *Card {
	c.Blocks = append(c.Blocks, blocks...)
	return c
}

// Columns puts a narrow column beside a wide one, or below it on a small screen.
type Columns struct{ Main, Side []Block }

// Results is the part of a page that a Search replaces while a person types.
type Results []Block

// Paragraph is a line of spans.
type Paragraph Cell

// Notes are small print, such as what a report does not cover.
type Notes []string

// Chips are links that filter a list.
type Chips []Link

// Notice is a message that stands out.
type Notice struct {
	Tone    Tone
	Text    string
	Actions Cell
}

// Empty says what belongs in a place, and which command creates it.
type Empty struct{ Title, Text, Command string }

// Code is preformatted text with a button that copies it. Secret text cannot be fetched again, so
// it is folded away after 30 seconds and not removed.
type Code struct {
	Label, Text string
	Secret      bool
}

// Facts are named values.
type Facts []Fact

// Fact is a named value.
type Fact struct {
	Name  string
	Value Cell
}

// With appends a fact unless its value is empty.
func (f Facts) With(name string, value any) Facts {
	if c := CellOf(value); !c.IsEmpty() {
		return append(f, Fact{name, c})
	}
	return f
}

// Tiles are headline numbers.
type Tiles []Tile

// Tile is a number that links to what it counts.
type Tile struct {
	Label, Value, Note, Href string
	Tone                     Tone
}

// Items is a list of things to look at.
type Items []Item

// Item is a line of Items, with an icon for its tone. Children make a tree.
type Item struct {
	Tone            Tone
	Title, Aside    Cell
	Detail, Command string
	Children        Items
}

// Table has rows, or else shows Empty. On a small screen, each row becomes a list.
type Table struct {
	Columns []Column
	Rows    [][]Cell
	Empty   Empty
	// Grid makes columns of equal width, whose cells have buttons of their own.
	Grid bool
	// Summary, First and Next make the footer of a paged table.
	Summary, First, Next string
}

// Column is a column of a table. One without a name holds buttons. Sort is the URL of the table in
// the order of this column; a script sorts tables that have only one page.
type Column struct {
	Name, Sort         string
	Sorted, Production bool
	// Unused collapses the column of a grid.
	Unused bool
}

// NewTable returns a table without rows.
func NewTable(columns ...string) *Table {
	t := new(Table)
	for _, name := range columns {
		t.Columns = append(t.Columns, Column{Name: name})
	}
	return t
}

// Add appends a row. See CellOf.
func (t *Table) Add(cells ...any) {
	row := make([]Cell, len(cells))
	for i, content := range cells {
		row[i] = CellOf(content)
	}
	t.Rows = append(t.Rows, row)
}

// Or sets what the table shows without rows, and returns the table.
func (t *Table) Or(title, text, command string) *Table {
	t.Empty = Empty{title, text, command}
	return t
}

// Listing is text with a number or a sign before each line.
type Listing []Line

// Line is a line of a Listing. Note is an error at that line.
type Line struct {
	Mark, Text, Note string
	Tone             Tone
}

func (*Card) template() string     { return "card" }
func (Columns) template() string   { return "columns" }
func (Results) template() string   { return "results" }
func (Paragraph) template() string { return "paragraph" }
func (Notes) template() string     { return "notes" }
func (Chips) template() string     { return "chips" }
func (Notice) template() string    { return "notice" }
func (Empty) template() string     { return "empty" }
func (Code) template() string      { return "code" }
func (Facts) template() string     { return "facts" }
func (Tiles) template() string     { return "tiles" }
func (Items) template() string     { return "items" }
func (*Table) template() string    { return "table" }
func (Listing) template() string   { return "listing" }
