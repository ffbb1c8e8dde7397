package render

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"text/template/parse"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// An untrusted template runs in a process that serves others, so its time and memory are bounded.
// It has no recursion, and only functions whose cost is linear in their arguments. Each call and
// each loop is charged to a budget before it runs.
var (
	freeFunctions    = strings.Fields("and or not eq ne lt le gt ge len index slice")
	chargedFunctions = strings.Fields(`print println printf urlquery html js base64Encode base64Decode base64URLEncode base64URLDecode
		md5sum sha256Hex hmacSHA256Hex indent split replaceAll toLower toUpper trimPrefix trimSuffix trimSpace
		parseBool parseFloat parseInt parseUint parseJSON toJSON toUnescapedJSON sprig_default sprig_quote sprig_squote`)
)

const (
	rangeFunction = "_range"
	// valueCost is charged for each value besides its text, and for each byte of a loop's body.
	valueCost = 16
)

// restrict rejects what an untrusted template cannot use, and makes its loops call rangeFunction.
func restrict(tree *parse.Tree, nodes ...parse.Node) error {
	for _, node := range nodes {
		var inner []parse.Node
		var problem string
		switch n := node.(type) {
		case *parse.ListNode:
			if n != nil {
				inner = n.Nodes
			}
		case *parse.ActionNode:
			inner = []parse.Node{n.Pipe}
		case *parse.IfNode:
			inner = []parse.Node{n.Pipe, n.List, n.ElseList}
		case *parse.WithNode:
			inner = []parse.Node{n.Pipe, n.List, n.ElseList}
		case *parse.RangeNode:
			size := len(n.List.String())
			if err := restrict(tree, n.Pipe, n.List, n.ElseList); err != nil {
				return err
			}
			n.Pipe.Cmds = append(n.Pipe.Cmds, &parse.CommandNode{NodeType: parse.NodeCommand, Pos: n.Pos, Args: []parse.Node{
				parse.NewIdentifier(rangeFunction).SetTree(tree).SetPos(n.Pos),
				&parse.NumberNode{NodeType: parse.NodeNumber, Pos: n.Pos, IsInt: true, Int64: int64(size), Text: strconv.Itoa(size)},
			}})
		case *parse.PipeNode:
			for _, command := range n.Cmds {
				inner = append(inner, command.Args...)
			}
		case *parse.ChainNode:
			inner = []parse.Node{n.Node}
		case *parse.TemplateNode:
			problem = "this template cannot call other templates"
		case *parse.IdentifierNode:
			if n.Ident == "secret" || n.Ident == "secrets" || n.Ident == "pkiCert" {
				problem = "this template cannot read other secrets; use the fields of its path, as in {{ .password }}"
			} else if !slices.Contains(freeFunctions, n.Ident) && !slices.Contains(chargedFunctions, n.Ident) {
				problem = "this template cannot use " + n.Ident + "; see docs/deliver/kubernetes-sync.md for the supported functions"
			}
		}
		if problem != "" {
			location, _ := tree.ErrorContext(node)
			return fmt.Errorf("%s: %s", location, problem)
		}
		if err := restrict(tree, inner...); err != nil {
			return err
		}
	}
	return nil
}

// budget is what one execution can still spend, in bytes.
type budget int64

var errBudget = safe(fmt.Sprintf("the template processes more than %d MiB", MaxSize>>20))

// spend panics, which text/template returns as the error of the function.
func (b *budget) spend(n int64) {
	if *b -= budget(n); *b < 0 {
		panic(errBudget)
	}
}

func (b *budget) charge(values ...reflect.Value) {
	for _, v := range values {
		b.spend(valueCost)
		switch v.Kind() {
		case reflect.String:
			b.spend(int64(v.Len()))
		case reflect.Interface:
			b.charge(v.Elem())
		case reflect.Slice, reflect.Map:
			for key, element := range v.Seq2() {
				b.charge(key, element)
			}
		}
	}
}

// plainFormat has no widths and no indexes of arguments, which multiply the size of the result.
var plainFormat = lazyregexp.New(`^([^%]|%[%svqdx])*$`)

// charged returns the functions of an untrusted template, with a new budget.
func charged() template.FuncMap {
	b, all := new(budget(MaxSize)), helpers()
	maps.Copy(all, checkedFormatters(all))
	printf := all["printf"].(func(string, ...any) (string, error))
	all["printf"] = func(format string, values ...any) (string, error) {
		if !plainFormat.MatchString(format) {
			return "", safe("printf supports only %s, %v, %q, %d and %x here")
		}
		return printf(format, values...)
	}
	all["replaceAll"] = func(old, replacement, s string) string {
		b.spend(int64(strings.Count(s, old)) * int64(len(replacement)))
		return strings.ReplaceAll(s, old, replacement)
	}
	functions := template.FuncMap{rangeFunction: func(body int64, over any) (any, error) {
		switch v := reflect.ValueOf(over); v.Kind() {
		case reflect.Invalid:
		case reflect.Slice, reflect.Map:
			b.spend(int64(v.Len()) * (body + 1) * valueCost)
		default:
			return nil, safe("range takes only a map or a list here")
		}
		return over, nil
	}}
	for _, name := range chargedFunctions {
		f := reflect.ValueOf(all[name])
		call := f.Call
		if f.Type().IsVariadic() {
			call = f.CallSlice
		}
		functions[name] = reflect.MakeFunc(f.Type(), func(arguments []reflect.Value) []reflect.Value {
			b.charge(arguments...)
			results := call(arguments)
			b.charge(results[0])
			return results
		}).Interface()
	}
	return functions
}
