package codec

import (
	"errors"
	"io"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

var (
	// isYAMLString rejects what YAML 1.1 or 1.2 reads as another type.
	isYAMLString = avoiding(`^(?i:|~|null|true|false|yes|no|on|off|y|n|=|<<|[-+]?\.(inf|nan)|[-+]?0_*[xob][-+\da-f_]+|[-+]?[\d_:]*\.?[\d_]*(e[-+]?[\d_]+)?|\d{4}-\d\d?-\d\d?([t ].*)?)$`)
	isDecimal    = matching(`^(0|[1-9]\d{0,14})$`)
	startsPlain  = all(isYAMLString, avoiding("^([?:,\\[\\]{}&*!|>'\"%@`]|- |---|\\.\\.\\.)"))
	staysPlain   = all(without(""), isLiteral, isTrimmed, avoiding(`:( |$)|(^| )#`))
)

var yamlStyles = map[string]style{
	"yaml-plain":  {holds: staysPlain, whole: startsPlain, otherwise: "yaml-double"},
	"yaml-flow":   {holds: all(staysPlain, without(",[]{}?")), whole: startsPlain, otherwise: "yaml-double"},
	"yaml-number": {holds: isDecimal, otherwise: "yaml-double"},
	"yaml-single": {open: "'", close: "'", holds: all(without(""), isLiteral), escape: replacing("'", "''"), otherwise: "yaml-double"},
	"yaml-double": {open: `"`, close: `"`, holds: isLiteral, escape: backslashed(`"`, nil)},
}

var blockQuoting = lazyregexp.New(`^yaml-(block|strip)-([1-9]\d?)(-crlf)?$`)

// derivedYAMLStyle returns the styles of Compose, and those of literal blocks with an indentation.
func derivedYAMLStyle(name string) (style, bool) {
	if kind, ok := strings.CutPrefix(name, "compose-"); ok {
		base, known := yamlStyles["yaml-"+kind]
		s := base
		s.escape = func(v string) string { return base.spell(strings.ReplaceAll(v, "$", "$$")) }
		s.otherwise = strings.Replace(s.otherwise, "yaml", "compose", 1)
		return s, known
	}
	m := blockQuoting.FindStringSubmatch(name)
	if m == nil {
		return style{}, false
	}
	width, _ := strconv.Atoi(m[2])
	header, ending, newline := "|", "\n", "\n"+strings.Repeat(" ", width)
	if m[1] == "strip" {
		header, ending = "|-", ""
	}
	if m[3] != "" {
		newline = "\r" + newline
	}
	return style{
		open: header + newline, holds: isLiteral, part: without(""), otherwise: "yaml-double",
		escape: func(v string) string { return strings.ReplaceAll(strings.TrimSuffix(v, "\n"), "\n", newline) },
		whole: func(v string) bool {
			body, ok := strings.CutSuffix(v, ending)
			return ok && body != "" && isTrimmed(body) && without("")(strings.ReplaceAll(body, "\n", ""))
		},
	}, true
}

type yamlReader struct {
	*document
	at, line, column int
	anchors          map[*yaml.Node]*scope
}

var looksLikeCompose = matching(`(?ms)^services:\s.*^ +(image|build):`)

func readYAML(d *document) bool {
	if strings.ContainsAny(d.text, "\u0085\u2028\u2029"+bom) { // YAML 1.1 and 1.2 disagree on them
		return false
	}
	if strings.Contains(d.text, "services:") && looksLikeCompose(d.text) {
		d.format = "compose"
	}
	r := yamlReader{document: d, line: 1, column: 1, anchors: map[*yaml.Node]*scope{}}
	for in := yaml.NewDecoder(strings.NewReader(d.text)); ; {
		var root yaml.Node
		if err := in.Decode(&root); err != nil {
			return errors.Is(err, io.EOF)
		}
		for _, n := range root.Content {
			if !r.node(&scope{}, "", n, false) {
				return false
			}
		}
	}
}

func (r *yamlReader) node(s *scope, key string, n *yaml.Node, flow bool) bool {
	switch {
	case n.Kind == yaml.ScalarNode:
		return n.Value == "" && n.Style&(yaml.SingleQuotedStyle|yaml.DoubleQuotedStyle) == 0 || r.scalar(s, key, n, flow)
	case n.Kind == yaml.AliasNode && key == "<<":
		s.defaults = r.anchors[n.Alias]
	case key == "<<": // several merged mappings, any of which may name the host
		s.defaults = &scope{keys: map[string]setting{"host": {}}}
	case n.Kind == yaml.AliasNode:
		v := n.Alias.Value
		s.set(key, setting{value: v, exact: len(v) <= maxSibling && !strings.ContainsAny(v, "${%")})
	}
	s, flow = s.child(key), flow || n.Style&yaml.FlowStyle != 0
	for i, item := range n.Content {
		if key = strconv.Itoa(i); n.Kind == yaml.MappingNode {
			if i%2 == 0 {
				continue
			}
			key = n.Content[i-1].Value
		}
		if !r.node(s, key, item, flow) {
			return false
		}
	}
	if n.Anchor != "" {
		r.anchors[n] = s
	}
	return true
}

// seek returns the position of a node's text, after its anchor and tag.
func (r *yamlReader) seek(n *yaml.Node) int {
	for r.at < len(r.text) && (r.line < n.Line || r.line == n.Line && r.column < n.Column) {
		c, size := utf8.DecodeRuneInString(r.text[r.at:])
		if r.at, r.column = r.at+size, r.column+1; c == '\n' {
			r.line, r.column = r.line+1, 1
		}
	}
	i := r.at
	for byteAt(r.text, i) == '&' || byteAt(r.text, i) == '!' {
		i = skip(r.text, until(r.text, i, " \t\r\n"), " \t\r\n")
	}
	return i
}

func (r *yamlReader) scalar(s *scope, key string, n *yaml.Node, flow bool) bool {
	v := setting{start: r.seek(n), value: n.Value, exact: isLiteral(n.Value) && (n.Style&yaml.TaggedStyle == 0 || n.Tag == "!!str")}
	first := byteAt(r.text, v.start)
	kind := quoteName(first)
	switch first {
	case '"':
		v.end = untilUnescaped(r.text, v.start+1, `"`) + 1
	case '\'':
		v.end = untilUndoubled(r.text, v.start+1, "'") + 1
	case '|', '>':
		body := until(r.text, v.start, "\n")
		v.end = r.afterWords(body, n.Value)
		if kind = "strip-"; strings.HasSuffix(n.Value, "\n") {
			kind = "block-"
		}
		kind += strconv.Itoa(skip(r.text, min(body+1, len(r.text)), " ") - body - 1)
		if r.text[body-1] == '\r' {
			kind += "-crlf"
		}
	default:
		v.end = r.afterWords(v.start, n.Value)
		if isDecimal(n.Value) {
			kind = "number"
		} else if v.exact = v.exact && isYAMLString(n.Value); flow {
			kind = "flow"
		}
	}
	if v.end > len(r.text) {
		return false
	}
	if r.format == "compose" {
		v.exact = v.exact && !strings.Contains(strings.ReplaceAll(v.value, "$$", ""), "$")
		v.value = strings.ReplaceAll(v.value, "$$", "$")
	}
	r.add(s, key, v, r.format+"-"+kind)
	return true
}

// afterWords returns where a scalar without escapes ends, however it is folded and indented. If the
// text differs from the value, the position is beyond the file.
func (r *yamlReader) afterWords(i int, value string) int {
	for word := range strings.FieldsFuncSeq(value, func(c rune) bool { return c == ' ' || c == '\t' || c == '\n' }) {
		if i = skip(r.text, i, " \t\r\n"); !strings.HasPrefix(r.text[i:], word) {
			return len(r.text) + 1
		}
		i += len(word)
	}
	return i
}
