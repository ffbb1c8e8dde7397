package render

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"text/template/parse"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// safe is an error whose text contains no value.
type safe string

func (e safe) Error() string { return string(e) }

var (
	// position matches the start of an error of text/template, which quotes only the template.
	position = lazyregexp.New(`(?s)^template: (.*?:\d+:\d+): executing ".*?" at <(.*?)>: (.*)$`)
	// harmless matches the causes that name only types and parts of the template.
	harmless = lazyregexp.New(`^(map has no entry for key "[^"]*"|nil pointer evaluating .*|nil data; no entry for key .*|can't evaluate field .*|` +
		`wrong type for value; .*|wrong number of args .*|invalid value; expected .*|template "[^"]*" not defined|exceeded maximum template depth.*|` +
		`range can't iterate over|error calling \w+(: (incompatible types for comparison|index of (untyped nil|nil pointer)|index out of range))?)`)
	undefined = lazyregexp.New(`function "(\w+)" not defined$`)
)

// withoutValues reduces an error to its position and a cause. Functions and text/template put their
// arguments into errors, so a cause is shown only if it is known to have none.
func withoutValues(err error) error {
	var own safe
	isOwn := errors.As(err, &own)
	parts := position.FindStringSubmatch(err.Error())
	switch {
	case parts == nil && isOwn:
		return own
	case parts == nil:
		return errors.New("the template failed")
	case isOwn && strings.HasPrefix(parts[2], checkFunction):
		return own
	case isOwn:
		return fmt.Errorf("%s: at <%s>: %s", parts[1], parts[2], own)
	}
	cause := harmless.FindString(parts[3])
	if cause != parts[3] {
		cause = strings.TrimSpace(cause + " (details could reveal a value)")
	}
	return fmt.Errorf("%s: at <%s>: %s", parts[1], parts[2], cause)
}

func explainSyntax(err error) error {
	text := strings.TrimPrefix(err.Error(), "template: ")
	if name := undefined.FindStringSubmatch(text); name != nil {
		switch name[1] {
		case "plugin", "file", "writeToFile":
			text += ": templates cannot run programs or access files"
		default:
			text += ": see docs/reference/agent.md for the supported functions"
		}
	}
	return errors.New(text)
}

const checkFunction = "_printable"

// checkPrinting pipes the result of each action that prints through printable. Otherwise a
// misspelled key would become the password "<no value>".
func checkPrinting(tree *parse.Tree, list *parse.ListNode) {
	if list == nil {
		return
	}
	for _, node := range list.Nodes {
		var branch *parse.BranchNode
		switch n := node.(type) {
		case *parse.IfNode:
			branch = &n.BranchNode
		case *parse.RangeNode:
			branch = &n.BranchNode
		case *parse.WithNode:
			branch = &n.BranchNode
		case *parse.ActionNode:
			if len(n.Pipe.Decl) == 0 {
				location, _ := tree.ErrorContext(n)
				where := fmt.Sprintf("%s: at <%s>", location, n.Pipe)
				n.Pipe.Cmds = append(n.Pipe.Cmds, &parse.CommandNode{NodeType: parse.NodeCommand, Pos: n.Pos, Args: []parse.Node{
					parse.NewIdentifier(checkFunction).SetTree(tree).SetPos(n.Pos),
					&parse.StringNode{NodeType: parse.NodeString, Pos: n.Pos, Quoted: strconv.Quote(""), Text: where},
				}})
			}
		}
		if branch != nil {
			checkPrinting(tree, branch.List)
			checkPrinting(tree, branch.ElseList)
		}
	}
}

const errMissing = safe("the key is missing or null; the fields of a versioned secret are in .Data.data")

func printable(where string, value any) (any, error) {
	if value == nil {
		return nil, safe(where+": ") + errMissing
	}
	return value, nil
}

// checkedFormatters replaces the functions that would turn a missing key into text, such as
// "<nil>", before printable sees it.
func checkedFormatters(helpers template.FuncMap) template.FuncMap {
	check := func(format func(...any) string) func(...any) (string, error) {
		return func(values ...any) (string, error) {
			if slices.Contains(values, nil) {
				return "", errMissing
			}
			return format(values...), nil
		}
	}
	all := template.FuncMap{
		"print": check(fmt.Sprint), "println": check(fmt.Sprintln),
		"urlquery": check(template.URLQueryEscaper), "html": check(template.HTMLEscaper), "js": check(template.JSEscaper),
		"printf": func(format string, values ...any) (string, error) {
			return check(func(values ...any) string { return fmt.Sprintf(format, values...) })(values...)
		},
		"sprig_toString": func(value any) (string, error) {
			return check(func(...any) string { return helpers["sprig_toString"].(func(any) string)(value) })(value)
		},
	}
	for _, name := range []string{"sprig_quote", "sprig_squote", "sprig_cat"} {
		all[name] = check(helpers[name].(func(...any) string))
	}
	return all
}
