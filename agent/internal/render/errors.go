package render

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"text/template/parse"
)

// safe is an error whose text contains no value.
type safe string

func (e safe) Error() string { return string(e) }

var (
	// position matches the start of an error of text/template, which quotes only the template.
	position = regexp.MustCompile(`(?s)^template: (.*?:\d+:\d+): executing ".*?" at <(.*?)>: (.*)$`)
	// harmless matches the causes that name only types and parts of the template.
	harmless = regexp.MustCompile(`^(map has no entry for key "[^"]*"|nil pointer evaluating .*|nil data; no entry for key .*|can't evaluate field .*|` +
		`wrong type for value; .*|wrong number of args .*|invalid value; expected .*|template "[^"]*" not defined|exceeded maximum template depth.*|` +
		`range can't iterate over|error calling \w+(: (incompatible types for comparison|index of (untyped nil|nil pointer)|index out of range))?)`)
	undefined = regexp.MustCompile(`function "(\w+)" not defined$`)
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

// formattedNil is what printf makes of a missing value.
var formattedNil = regexp.MustCompile(`%![a-z]\(<nil>\)`)

func printable(where string, value any) (any, error) {
	if text, _ := value.(string); value == nil || formattedNil.MatchString(text) {
		return nil, safe(where + ": the key is missing or null; the fields of a versioned secret are in .Data.data")
	}
	return value, nil
}
