package codec

import (
	"encoding/xml"
	"errors"
	"io"
	"strings"
)

var fitsXML = all(isLiteral, avoiding(`[\x00-\x08\x0b\x0c\x0e-\x1f\x{fffe}\x{ffff}]`))

var xmlStyles = map[string]style{
	// Many programs trim an element's text.
	"xml-text":       {holds: fitsXML, whole: isTrimmed, escape: entities(">", "&gt;")},
	"xml-text-least": {holds: fitsXML, whole: isTrimmed, escape: entities("]]>", "]]&gt;")},
	"xml-text-all":   {holds: fitsXML, whole: isTrimmed, escape: entities(">", "&gt;", `"`, "&quot;", "'", "&apos;")},
	"xml-cdata":      {open: "<![CDATA[", close: "]]>", holds: all(fitsXML, avoiding(`\]\]>|\r`)), whole: isTrimmed, otherwise: "xml-text"},

	"xml-double":       xmlAttribute(`"`, `"`, "&quot;", ">", "&gt;"),
	"xml-double-least": xmlAttribute(`"`, `"`, "&quot;"),
	"xml-double-all":   xmlAttribute(`"`, `"`, "&quot;", ">", "&gt;", "'", "&apos;"),
	"xml-single":       xmlAttribute("'", "'", "&apos;", ">", "&gt;"),
	"xml-single-least": xmlAttribute("'", "'", "&apos;"),
	"xml-single-all":   xmlAttribute("'", "'", "&apos;", ">", "&gt;", `"`, "&quot;"),
}

func entities(pairs ...string) func(string) string {
	return replacing(append(pairs, "&", "&amp;", "<", "&lt;", "\r", "&#13;")...)
}

func xmlAttribute(q string, pairs ...string) style {
	return style{open: q, close: q, holds: fitsXML, escape: entities(append(pairs, "\n", "&#10;", "\t", "&#9;")...)}
}

type element struct {
	*scope
	key     string
	content int // where it starts
}

var extendsASCII = matching(`(?i)^((us-)?ascii|iso-?8859-\d+|latin-?\d|(windows-|cp)125\d)$`)

func readXML(d *document) bool {
	in, open := xml.NewDecoder(strings.NewReader(d.text)), []element{{scope: &scope{}}}
	in.CharsetReader = func(charset string, text io.Reader) (io.Reader, error) {
		if !extendsASCII(charset) {
			return nil, ErrNotExact
		}
		d.suffix = onlyASCII
		return text, nil
	}
	for len(open) <= maxDepth {
		start := int(in.InputOffset())
		token, err := in.Token()
		if err != nil {
			return errors.Is(err, io.EOF)
		}
		end, top := int(in.InputOffset()), open[len(open)-1]
		switch t := token.(type) {
		case xml.StartElement:
			open = append(open, d.xmlElement(top.scope, t, start, end))
		case xml.EndElement:
			open = open[:len(open)-1]
		case xml.CharData:
			value := string(t)
			if strings.TrimSpace(value) == "" {
				continue
			}
			if len(open) == 1 {
				return false
			}
			alone := start == top.content && strings.HasPrefix(d.text[end:], "</")
			quotings := []string{"xml-text", "xml-text-least", "xml-text-all"}
			if d.text[start] == '<' {
				quotings = []string{"xml-cdata"}
			}
			d.add(open[len(open)-2].scope, top.key, setting{start, end, value, alone && isTrimmed(value) && isLiteral(value)}, quotings...)
		}
	}
	return false
}

// xmlElement reads a start tag. <add key="K" value="V"/> and <property name="K">V</property> are
// settings of the parent.
func (d *document) xmlElement(parent *scope, tag xml.StartElement, at, end int) element {
	e := element{key: tag.Name.Local, content: end}
	for _, a := range tag.Attr {
		if among(a.Name.Local, "key name") {
			e.key = a.Value
		}
	}
	e.scope = parent.child(e.key)
	for _, a := range tag.Attr {
		start := until(d.text, at, `"'`)
		at = until(d.text, start+1, d.text[start:start+1]) + 1
		// encoding/xml does not turn this white space into spaces, as the standard requires.
		exact := isLiteral(a.Value) && !strings.ContainsAny(d.text[start:at], "\t\r\n")
		s, key, q := e.scope, a.Name.Local, "xml-"+quoteName(d.text[start])
		if key == "value" {
			s, key = parent, e.key
		}
		d.add(s, key, setting{start, at, a.Value, exact}, q, q+"-least", q+"-all")
	}
	return e
}
