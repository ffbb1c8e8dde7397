package credfile

import (
	"encoding/json"
	"encoding/xml"
	"io"
	"strings"

	"go.yaml.in/yaml/v3"
)

const (
	// elementText names the text of an XML element among its attributes.
	elementText = "#text"
	// maxYAML bounds the memory of the YAML parser, which needs up to 100 times the size of a text.
	maxYAML = 512 << 10
)

// parseJSON also reads comments, trailing commas, single quotes, bare names, several documents and
// fragments, all of which encoding/json rejects.
func parseJSON(d *document) {
	t, text := newTree(d), d.text
	var last field
	name := ""
	for i := 0; i < len(text); {
		n := 1
		switch c := text[i]; {
		case c == ' ' || c == '\n' || c == '\t':
		case c == '{' || c == '[':
			t.begin(name)
			name = ""
		case c == '}' || c == ']':
			t.end()
			name = ""
		case c == ':':
			name = last.value
		case c == ',':
			name = ""
		case c == '"' || c == '\'':
			last, n = jsonString(text, i)
			t.value(name, last)
			name = ""
		case strings.HasPrefix(text[i:], "//"):
			n = lengthUpTo(text[i:], "\n")
		case strings.HasPrefix(text[i:], "/*"):
			n = lengthUpTo(text[i:], "*/")
		default:
			for i+n < len(text) && isName(text[i+n:i+n+1]) {
				n++
			}
			if last = (field{text[i : i+n], i, i + n}); last.value == "true" {
				t.value(name, last)
			}
			name = ""
		}
		i += n
	}
	t.finish()
}

func lengthUpTo(text, end string) int {
	if i := strings.Index(text, end); i >= 0 {
		return i + len(end)
	}
	return len(text)
}

// jsonString reads a string that ends at its quote or with its line.
func jsonString(text string, start int) (f field, length int) {
	end, escaped := start+1, false
	for ; end < len(text) && text[end] != text[start] && text[end] != '\n'; end++ {
		if text[end] == '\\' && end+1 < len(text) {
			end, escaped = end+1, true
		}
	}
	f = field{text[start+1 : end], start + 1, end}
	if escaped && len(f.value) <= 2*maxValue {
		_ = json.Unmarshal([]byte(`"`+f.value+`"`), &f.value) // an invalid escape stays as it is
	}
	return f, min(end+1, len(text)) - start
}

// parseYAML falls back to reading lines for a template, which is not valid YAML.
func parseYAML(d *document) {
	if len(d.text) > maxYAML {
		parseConfig(d)
		return
	}
	y := yamlTree{tree: newTree(d), lineStarts: []int{0}}
	for line := range strings.Lines(d.text) {
		y.lineStarts = append(y.lineStarts, y.lineStarts[len(y.lineStarts)-1]+len(line))
	}
	for decoder := yaml.NewDecoder(strings.NewReader(d.text)); ; {
		var root yaml.Node
		if err := decoder.Decode(&root); err != nil {
			if err != io.EOF {
				parseConfig(d)
			}
			return
		}
		y.walk("", &root)
	}
}

type yamlTree struct {
	*tree
	lineStarts []int
}

func (y yamlTree) walk(name string, n *yaml.Node) {
	if n.Kind == yaml.ScalarNode {
		y.scalar(name, n)
		return
	}
	y.begin(name)
	for i, child := range n.Content {
		if n.Kind != yaml.MappingNode {
			y.walk("", child)
			if i > 0 && strings.HasPrefix(n.Content[i-1].Value, "--") && isName(n.Content[i-1].Value) && child.Kind == yaml.ScalarNode && !strings.HasPrefix(child.Value, "-") {
				y.scalar(n.Content[i-1].Value, child) // ["--password", "..."]
			}
		} else if i%2 == 1 {
			y.walk(n.Content[i-1].Value, child)
		}
	}
	y.end()
}

func (y yamlTree) scalar(name string, n *yaml.Node) {
	if !strings.HasPrefix(n.Tag, "!!") { // such as !Ref and !vault
		return
	}
	// The parser counts characters, and more kinds of line ends, so these offsets can be
	// approximate.
	line := min(max(n.Line, 1), len(y.lineStarts)-1)
	lineEnd := y.lineStarts[line]
	start := min(y.lineStarts[line-1]+max(n.Column-1, 0), lineEnd)
	if n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0 && strings.Contains(strings.TrimSpace(n.Value), "\n") {
		end := y.lineStarts[min(line+strings.Count(n.Value, "\n"), len(y.lineStarts)-1)]
		if strings.Contains(name, ".") { // a file in a ConfigMap
			y.assignments(name, lineEnd, end)
		} else {
			y.commands(lineEnd, end)
		}
		return
	}
	f := field{strings.TrimSuffix(n.Value, "\n"), start, min(start+len(n.Value)+1, len(y.text))}
	if variable, value, ok := strings.Cut(f.value, "="); ok && name == "" && isName(variable) { // Compose
		name, f.value = variable, value
	} else if name == "" || among(name, "run script command cmd shell") {
		y.commands(start, min(f.end, lineEnd))
	}
	y.value(name, f)
}

// parseXML reads elements and attributes, up to the first syntax error. It then reads on from
// there.
func parseXML(d *document) {
	t := newTree(d)
	for base := 0; base < len(d.text); {
		decoder := xml.NewDecoder(strings.NewReader(d.text[base:]))
		decoder.Strict = false
		decoder.CharsetReader = func(_ string, r io.Reader) (io.Reader, error) { return r, nil } // the text is UTF-8 by now
		for start := base; ; {
			token, err := decoder.RawToken()
			end := min(base+int(decoder.InputOffset()), len(d.text))
			if err != nil {
				base = max(end, base+1)
				break
			}
			t.xmlToken(token, start, end)
			start = end
		}
	}
	t.finish()
}

func (t *tree) xmlToken(token xml.Token, start, end int) {
	switch token := token.(type) {
	case xml.StartElement:
		t.begin(token.Name.Local)
		for _, a := range token.Attr {
			f := field{a.Value, start, end}
			if i := strings.Index(t.text[start:end], a.Name.Local); i >= 0 {
				start += i + len(a.Name.Local)
				f.start, f.end = start, min(start+len(a.Value)+2, end)
			}
			t.value(a.Name.Local, f)
		}
	case xml.CharData:
		f := t.trimmed(start, end)
		f.value = strings.TrimSpace(string(token))
		t.value(elementText, f)
	case xml.Comment: // an old password is often still valid
		t.embedded(start, end)
	case xml.EndElement:
		// <Password><Value>...</Value></Password>, as in Windows answer files
		o := t.open[len(t.open)-1]
		t.end()
		if strings.EqualFold(o.name, "value") {
			t.value("value", o.get(elementText))
		} else if o.name == "key" {
			t.key = o.get(elementText).value
		} else if o.name == "string" {
			t.guess(t.key, o.get(elementText))
			t.key = ""
		} else if o.name == "name" && t.open[len(t.open)-1].name == "property" { // Hadoop
			t.value("name", o.get(elementText))
		}
	}
}
