package main

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"regexp"
	"strings"
	"unicode/utf8"
)

const (
	columns  = 100
	tabWidth = 4
)

// own begins a line that goes on nothing: a directive, an indented block, an item of a list.
var own = regexp.MustCompile(`^//(\S|\t|  |\n| [-*] | \d+\. )`)

// block is a line that is not prose.
var block = regexp.MustCompile(`^//(\S|\t|  |\n)`)

// wrap returns the source with its comments filled anew where one of their lines is too long.
// Comments behind code stay as they are.
func wrap(name string, source []byte) ([]byte, error) {
	set := token.NewFileSet()
	file, err := parser.ParseFile(set, name, source, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil || ast.IsGenerated(file) {
		return source, err
	}
	lines := bytes.SplitAfter(source, []byte("\n"))
	alone := make([]bool, len(lines)+1)
	for _, group := range file.Comments {
		for _, c := range group.List {
			at := set.Position(c.Slash).Line
			alone[at-1] = strings.HasPrefix(string(bytes.TrimLeft(lines[at-1], "\t ")), "//")
		}
	}
	var out bytes.Buffer
	for i := 0; i < len(lines); {
		end := i + 1
		if alone[i] && !block.Match(bytes.TrimLeft(lines[i], "\t ")) {
			for alone[end] && !own.Match(bytes.TrimLeft(lines[end], "\t ")) {
				end++
			}
		}
		fill(&out, lines[i:end], alone[i])
		i = end
	}
	return out.Bytes(), nil
}

func fill(out *bytes.Buffer, paragraph [][]byte, comment bool) {
	text := string(bytes.Join(paragraph, nil))
	indent, _, _ := strings.Cut(text, "/")
	if !comment || !tooLong(paragraph) || block.MatchString(text[len(indent):]) {
		out.WriteString(text)
		return
	}
	width := 0
	for _, word := range strings.Fields(text) {
		switch n := utf8.RuneCountInString(word); {
		case width == 0:
			out.WriteString(indent + word)
			width = tabWidth*len(indent) + n
		case word == "//":
		case width+1+n > columns:
			out.WriteString("\n" + indent + "// " + word)
			width = tabWidth*len(indent) + 3 + n
		default:
			out.WriteString(" " + word)
			width += 1 + n
		}
	}
	out.WriteString("\n")
}

func tooLong(lines [][]byte) bool {
	for _, line := range lines {
		line = bytes.TrimRight(line, "\n")
		if utf8.RuneCount(line)+(tabWidth-1)*bytes.Count(line, []byte("\t")) > columns {
			return true
		}
	}
	return false
}
