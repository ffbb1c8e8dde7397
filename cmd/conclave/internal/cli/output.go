package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"
	"golang.org/x/term"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/plainjson"
	"github.com/conclave-secrets/conclave/internal/span"
)

var formats = []string{"table", "json", "yaml"}

// Format returns the value of --output.
func Format(c *cobra.Command) string {
	f, _ := c.Flags().GetString("output")
	return f
}

func checkFormat(c *cobra.Command) error {
	switch f := c.Flag("output"); {
	case f == nil || slices.Contains(formats, f.Value.String()):
		return nil
	case c.CommandPath() != "conclave kv get":
		return Usagef("-o must be table, json or yaml")
	case f.Value.String() != "env":
		return Usagef("-o must be table, json, yaml or env")
	}
	return nil
}

// Show prints data as JSON or YAML, or text when people read it.
func Show(c *cobra.Command, data any, text fmt.Stringer) error {
	var b bytes.Buffer
	switch Format(c) {
	case "json":
		if err := plainjson.Write(&b, data, "  "); err != nil {
			return err
		}
	case "yaml":
		if err := EncodeYAML(&b, data); err != nil {
			return err
		}
	default:
		if takesColours(os.Stdout) {
			b.WriteString(coloured(text))
		} else {
			b.WriteString(text.String())
		}
	}
	_, err := c.OutOrStdout().Write(b.Bytes())
	return err
}

// ShowMessage is Show for a protobuf message.
func ShowMessage(c *cobra.Command, m proto.Message, text fmt.Stringer) error {
	data, err := protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(m)
	if err != nil {
		return err
	}
	return Show(c, json.RawMessage(data), text)
}

// EncodeYAML writes what plainjson.Write writes, with the same names in the same order.
func EncodeYAML(w io.Writer, data any) error {
	var b bytes.Buffer
	if err := plainjson.Write(&b, data, ""); err != nil {
		return err
	}
	in := json.NewDecoder(&b)
	in.UseNumber() // numbers stay as they are written
	node, err := yamlOf(in)
	if err != nil {
		return err
	}
	e := yaml.NewEncoder(w)
	e.SetIndent(2)
	if err := e.Encode(node); err != nil {
		return err
	}
	return e.Close()
}

// yamlOf returns the next value of a JSON text.
func yamlOf(in *json.Decoder) (*yaml.Node, error) {
	token, err := in.Token()
	if err != nil {
		return nil, err
	}
	n := &yaml.Node{Kind: yaml.ScalarNode}
	switch t := token.(type) {
	case json.Delim:
		n.Kind = yaml.MappingNode
		if t == '[' {
			n.Kind = yaml.SequenceNode
		}
		for in.More() {
			inner, err := yamlOf(in)
			if err != nil {
				return nil, err
			}
			n.Content = append(n.Content, inner)
		}
		if len(n.Content) == 0 {
			n.Style = yaml.FlowStyle // [] and {}
		}
		_, err = in.Token()
	case string:
		n.Value, n.Tag, n.Style = t, "!!str", yamlStyle(t)
	case nil:
		n.Value = "null"
	default:
		n.Value = fmt.Sprint(t)
	}
	return n, err
}

var (
	// plainText needs no escapes, and begins with what is no space.
	plainText = lazyregexp.New(`^[^\pC\pZ]([^\pC\pZ]|[ \t\n])*$`)
	// otherValue is what some reader takes for something else than text: YAML 1.1 has more booleans
	// than 1.2, numbers such as 0777, 1_000 and 12:30:45, days, and the signs = and <<. Ruby has
	// numbers with commas, and symbols such as :name.
	otherValue = lazyregexp.New(`^(?i:y|n|yes|no|on|off|=|<<|:.*|\d{4}-\d\d?-\d\d?.*|` +
		`[-+]?(0[box][\da-f_]*|[\d_,]*(:[\d_]+)*(\.[\d_]*)?(e[-+]?\d+)?))$`)
)

// yamlStyle is how a text is written so that every reader takes it for this text. The encoder
// quotes what YAML 1.2 takes for something else.
func yamlStyle(text string) yaml.Style {
	switch {
	case !plainText.MatchString(text) || otherValue.MatchString(text):
		return yaml.DoubleQuotedStyle
	case strings.Contains(text, "\n"):
		return yaml.LiteralStyle
	}
	return 0
}

// Line is text of one line.
type Line string

func (l Line) String() string { return string(l) + "\n" }

// Linef formats a Line.
func Linef(format string, args ...any) Line { return Line(fmt.Sprintf(format, args...)) }

// Table has a header and leaves out columns without any content.
type Table [][]string

// NewTable returns a table without rows.
func NewTable(header ...string) Table { return Table{header} }

func (t *Table) Add(cells ...string) { *t = append(*t, cells) }

func (t Table) String() string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	filled := make([]bool, len(t[0]))
	for i := range filled {
		filled[i] = i == 0 || slices.ContainsFunc(t[1:], func(r []string) bool { return r[i] != "" })
	}
	for _, row := range t {
		var cells []string
		for i, cell := range row {
			if filled[i] {
				cells = append(cells, Printable(cell))
			}
		}
		fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
	_ = w.Flush() // a strings.Builder never fails
	return lineEnds.ReplaceAllString(b.String(), "\n")
}

// lineEnds are the spaces that empty cells leave.
var lineEnds = lazyregexp.New(` +\n`)

// Facts are names with what is known of them; those without anything are left out.
type Facts [][2]string

func (f Facts) String() string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, fact := range f {
		if fact[1] != "" {
			fmt.Fprintf(w, "%s\t%s\n", fact[0], Printable(fact[1]))
		}
	}
	_ = w.Flush()
	return b.String()
}

// Sections are texts with an empty line between them.
type Sections []fmt.Stringer

func (s Sections) String() string { return s.join(fmt.Stringer.String) }

func (s Sections) join(write func(fmt.Stringer) string) string {
	var texts []string
	for _, section := range s {
		if text := write(section); text != "" {
			texts = append(texts, text)
		}
	}
	return strings.Join(texts, "\n")
}

// AddValue adds a row of a name and its value. A value of several lines is returned as a section
// instead, so that it can be copied from the screen.
func (t *Table) AddValue(name, value string) (below Sections) {
	flat := strings.NewReplacer("\r\n", "", "\n", "", "\t", "").Replace(value)
	if !strings.Contains(strings.TrimSpace(value), "\n") || Printable(flat) != flat {
		t.Add(name, value)
		return nil
	}
	t.Add(name, "(below)")
	return Sections{Linef("%s:\n%s", Printable(name), strings.TrimSuffix(value, "\n"))}
}

// Warn prints a warning to standard error.
func Warn(c *cobra.Command, text string) {
	c.PrintErrln(yellow.on(os.Stderr, "Warning:"), Printable(Addressed(c, text)))
}

// Printable keeps stored text from steering the terminal or breaking the table.
func Printable(text string) string {
	if !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return text
	}
	quoted := fmt.Sprintf("%q", text)
	return strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
}

// FormatTime formats a time for a table. The zero time is an empty string.
func FormatTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return span.Date(t)
}

// FormatNonZero formats a number for a table. Zero is an empty string.
func FormatNonZero[N uint32 | uint64 | int](n N) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprint(n)
}

// WriteValue writes a value as it is. On a terminal a line end follows.
func WriteValue(c *cobra.Command, value []byte) error {
	if term.IsTerminal(int(os.Stdout.Fd())) {
		value = append(value[:len(value):len(value)], '\n')
	}
	_, err := c.OutOrStdout().Write(value)
	return err
}

// Plural formats a count with its noun, such as "2 versions".
func Plural[N uint32 | uint64 | int](n N, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}

// Or is the table, or something else if it has no rows.
func (t Table) Or(empty fmt.Stringer) fmt.Stringer {
	if len(t) == 1 {
		return empty
	}
	return t
}
